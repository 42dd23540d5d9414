package sdnotify

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyProgressExtendsAStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var read atomic.Int64
		sent := make(chan string, 10)
		done := extendWhile(read.Load, func(state string) { sent <- state })
		read.Add(1)
		time.Sleep(time.Minute)
		if len(sent) != 1 || <-sent != "EXTEND_TIMEOUT_USEC=90000000" {
			t.Error("one step of progress must ask once for 90 s")
		}
		done()
		synctest.Wait()
		read.Add(1)
		time.Sleep(time.Minute)
		if len(sent) != 0 {
			t.Error("it asks for more time after the start")
		}
	})
}
