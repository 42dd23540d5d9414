package main

import (
	"fmt"
	"io"
	"time"

	"github.com/vbauerster/mpb/v8"
	"github.com/vbauerster/mpb/v8/decor"

	"github.com/sheepdog-go/sheepdog/internal/app/cli/waiting"
	"github.com/sheepdog-go/sheepdog/internal/plain"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// plainEvery is how often a line is printed where there is no terminal to draw on.
const plainEvery = 5 * time.Second

// progress is a bar on a terminal and now and then a line elsewhere; on stderr, so that stdout may
// be data.
type progress struct {
	what  string
	bytes bool
	out   io.Writer
	pool  *mpb.Progress
	bar   *mpb.Bar
	last  time.Time

	silent bool

	waits *waiting.Monitor
	done  int64
}

// newProgress begins; bytes says that the numbers are bytes.
func (s *shell) newProgress(what string, bytes bool) *progress {
	p := &progress{what: what, bytes: bytes, out: s.err, last: time.Now(), waits: s.waits}
	if terminal(s.err) {
		p.pool = mpb.New(mpb.WithOutput(s.stderr), mpb.WithWidth(64), mpb.WithAutoRefresh())
		p.waits.Display(p.pool)
	}
	return p
}

// set says how far it is. Where nobody knows the end, total is 0.
func (p *progress) set(done, total int64) {
	if done != p.done {
		p.done = done
		p.waits.Advance()
	}
	if p.silent {
		return
	}
	if p.pool != nil {
		if p.bar == nil {
			p.bar, _ = p.begin(total) // fails if the terminal has closed
		}
		if p.bar != nil {
			p.bar.SetTotal(total, false)
			p.bar.SetCurrent(done)
		}
		return
	}
	if time.Since(p.last) < plainEvery {
		return
	}
	p.last = time.Now()
	percent := 0.0
	if total > 0 {
		percent = 100 * float64(done) / float64(total)
	}
	if p.bytes {
		fmt.Fprintf(p.out, "%s: %s of %s (%.1f%%)\n", p.what, units.Human(uint64(done)), units.Human(uint64(total)), percent)
		return
	}
	fmt.Fprintf(p.out, "%s: %d of %d (%.1f%%)\n", p.what, done, total, percent)
}

func (p *progress) begin(total int64) (*mpb.Bar, error) {
	if total == 0 && p.bytes {
		return p.pool.Add(0, mpb.NopStyle().Build(), mpb.PrependDecorators(decor.Name(plain.Text(p.what)+" "), decor.CurrentKibiByte("% .1f")),
			mpb.AppendDecorators(decor.AverageSpeed(decor.SizeB1024(0), "% .1f")))
	}
	counters, speed := decor.CountersNoUnit("%d / %d"), decor.AverageSpeed(0, "%.0f/s")
	if p.bytes {
		counters, speed = decor.CountersKibiByte("% .1f / % .1f"), decor.AverageSpeed(decor.SizeB1024(0), "% .1f")
	}
	return p.pool.Add(total, mpb.BarStyle().Build(),
		mpb.PrependDecorators(decor.Name(plain.Text(p.what)+" "), counters),
		mpb.AppendDecorators(decor.Percentage(decor.WC{W: 5}), decor.Name(" "), speed, decor.Name(" "), decor.AverageETA(decor.ET_STYLE_GO)),
		mpb.BarRemoveOnComplete(),
	)
}

// end takes the bar away.
func (p *progress) end() {
	if p.pool == nil {
		return
	}
	p.waits.Display(nil)
	if p.bar != nil {
		p.bar.Abort(true)
	}
	p.pool.Wait()
}
