package image

import (
	"bytes"
	"compress/bzip2"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"

	"github.com/klauspost/compress/zstd"
)

// decoders unpack a stream. They release what they hold when ctx ends.
var decoders = map[string]func(ctx context.Context, in io.Reader) (io.Reader, error){
	"gzip":  func(_ context.Context, in io.Reader) (io.Reader, error) { return newGzipReader(in) },
	"bzip2": func(_ context.Context, in io.Reader) (io.Reader, error) { return bzip2.NewReader(in), nil },
	"zstd": func(_ context.Context, in io.Reader) (io.Reader, error) {
		// Without goroutines it needs no Close. The window is the largest of `zstd --long`.
		return zstd.NewReader(in, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(1<<31))
	},
	"xz": func(ctx context.Context, in io.Reader) (io.Reader, error) {
		r, w := io.Pipe()
		context.AfterFunc(ctx, func() { r.CloseWithError(context.Cause(ctx)) })
		go func() { w.CloseWithError(xz(ctx, w, in, "--decompress")) }()
		return r, nil
	},
}

// encoders compress what is written to them, until they are closed.
var encoders = map[string]func(ctx context.Context, out io.Writer) (io.WriteCloser, error){
	"gzip": func(_ context.Context, out io.Writer) (io.WriteCloser, error) { return gzip.NewWriter(out), nil },
	"zstd": func(_ context.Context, out io.Writer) (io.WriteCloser, error) { return zstd.NewWriter(out) },
	"xz": func(ctx context.Context, out io.Writer) (io.WriteCloser, error) {
		r, w := io.Pipe()
		ended := make(chan error, 1)
		go func() {
			err := xz(ctx, out, r, "--compress")
			r.CloseWithError(err)
			ended <- err
		}()
		return xzWriter{w, ended}, nil
	},
}

type xzWriter struct {
	*io.PipeWriter
	ended <-chan error
}

func (w xzWriter) Close() error {
	w.PipeWriter.Close()
	return <-w.ended
}

// xz runs the program of that name: the standard library has no such codec.
func xz(ctx context.Context, out io.Writer, in io.Reader, mode string) error {
	cmd := exec.CommandContext(ctx, "xz", mode, "--stdout", "--threads=0")
	var said bytes.Buffer
	cmd.Stdin, cmd.Stdout, cmd.Stderr = in, out, &said
	switch err := cmd.Run(); {
	case errors.Is(err, exec.ErrNotFound):
		return errors.New("this takes xz, which is not installed: it is in the package xz-utils (Debian, Ubuntu) or xz (Fedora, SUSE)")
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case err != nil && said.Len() > 0:
		return errors.New(strings.TrimSpace(said.String()))
	default:
		return err
	}
}

// Compress writes to out what write produces, in a compression that OutputOf returned.
func Compress(ctx context.Context, out io.Writer, compression string, write func(io.Writer) error) error {
	w, err := encoders[compression](ctx, out)
	if err != nil {
		return err
	}
	err = write(w)
	if closed := w.Close(); err == nil {
		err = closed
	}
	return err
}

// compressFile is Compress for the content of a file.
func compressFile(ctx context.Context, out io.Writer, compression, file string, report func(done, size uint64)) error {
	f, err := os.Open(file)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	return Compress(ctx, out, compression, func(w io.Writer) error {
		return eachChunk(ctx, f, func(chunk []byte, off int64) error {
			report(uint64(off), uint64(info.Size()))
			_, err := w.Write(chunk)
			return err
		})
	})
}

// strict reads a layer of a file. Callers take io.ErrUnexpectedEOF for the regular end of a short
// read, so a layer that is cut off must give another error.
type strict struct {
	in    io.Reader
	layer string
}

func (s strict) Read(b []byte) (int, error) {
	n, err := s.in.Read(b)
	return n, s.explain(err)
}

func (s strict) explain(err error) error {
	switch {
	case err == nil || err == io.EOF || errors.Is(err, errCut):
		return err
	case errors.Is(err, io.ErrUnexpectedEOF):
		return errCut
	}
	return fmt.Errorf("read its %s data: %w", s.layer, err)
}
