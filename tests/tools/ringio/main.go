// Ringio is to a vhost-user-blk server what qemu-io is to an NBD server:
//
//	ringio SOCKET
//
// It takes lines of "read -P BYTE OFFSET LENGTH" and "write -P BYTE OFFSET LENGTH", in bytes, and
// answers each with a line as qemu-io does. It flushes after each write.
package main

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/vhost/vhosttest"
)

const bufferBytes = 16 << 20

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: ringio SOCKET")
		os.Exit(64)
	}
	if err := run(os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, "ringio failed:", err)
		os.Exit(1)
	}
}

func run(socket string) error {
	g, err := vhosttest.NewGuest(1, bufferBytes)
	if err != nil {
		return err
	}
	defer g.Close()
	if err := g.Connect(socket); err != nil {
		return err
	}
	if _, err := g.Size(); err != nil {
		return err
	}
	if err := g.Start(); err != nil {
		return err
	}
	buffer := g.Alloc(bufferBytes)
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		var verb string
		var fill byte
		var offset uint64
		var length uint32
		if _, err := fmt.Sscanf(input.Text(), "%s -P %d %d %d", &verb, &fill, &offset, &length); err != nil || length > bufferBytes {
			return fmt.Errorf("invalid command %q", input.Text())
		}
		q, data, want := g.Queues[0], g.Memory[buffer:][:length], bytes.Repeat([]byte{fill}, int(length))
		done := "read"
		if verb == "write" {
			copy(data, want)
			done, err = "wrote", errors.Join(request(q, vhosttest.Write, offset, buffer, length), request(q, vhosttest.Flush, 0, 0, 0))
		} else {
			copy(data, bytes.Repeat([]byte{^fill}, int(length)))
			if err = request(q, vhosttest.Read, offset, buffer, length); err == nil && !bytes.Equal(data, want) {
				err = errors.New("wrong data")
			}
		}
		if err != nil {
			fmt.Printf("%s failed: %v\n", verb, err)
		} else {
			fmt.Printf("%s %d/%[2]d bytes at offset %d\n", done, length, offset)
		}
	}
	return nil
}

func request(q *vhosttest.Queue, kind uint32, offset, buffer uint64, length uint32) error {
	q.Add(0, kind, offset, buffer, length)
	q.Kick()
	a, err := q.Wait(10 * time.Minute)
	if err == nil && a.Status != 0 {
		err = fmt.Errorf("status %d", a.Status)
	}
	return err
}
