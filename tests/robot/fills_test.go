package robot

import (
	"bytes"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

// killImport begins an import with --now whose command dies, while a guest needs its data. The
// remedy has to name the VDI and the source.
func (r *robot) killImport() bool {
	want := bytes.Repeat([]byte{7}, client.BlockSize)
	sources := map[string]world.Blocks{"/images/vm.raw": {client.ObjectSize: want}}
	first := r.w.Program("importer")
	_, err := world.BeginImport(r.ctx(), &staging.Disk{Cluster: first.Cluster(), Name: "imported"}, 8*client.ObjectSize, sources["/images/vm.raw"].Source(nil))
	r.must(err, "begin an import")
	r.notef("FAULT: the command of an import dies")
	first.Kill()
	d, got, read := r.w.Open(r.w.Program("imported-guest").Client, "imported"), make([]byte, len(want)), make(chan error, 1)
	go func() {
		_, err := d.ReadAt(got, client.ObjectSize)
		read <- err
	}()
	r.awaitFinding(r.contact(), health.Filling)
	time.Sleep(lag)
	f := r.awaitFinding(r.contact(), health.FillStalled)
	for i := 0; i < 5 && f.Severity != health.Critical; i++ { // now and then the read is with its client
		time.Sleep(time.Second)
		f = r.awaitFinding(r.contact(), health.FillStalled)
	}
	step := f.Remedies[0].Steps[0]
	if f.Severity != health.Critical || !slices.Contains(f.VDIs, "imported") || step.Kind != health.ContinueFill {
		r.fatalf("a guest waits, and the finding is %+v", f)
	}
	r.mend(health.FillStalled, func() {
		p := r.w.Program("importer-again")
		defer p.Close()
		r.must(p.Fill(r.ctx(), p.Map().FillsOf(step.Subject.Name)[0], sources[step.Arg].Source(nil)), "continue the import")
	})
	if r.must(<-read, "the guest's read"); !bytes.Equal(got, want) {
		r.fatalf("the guest has read %d", got[0])
	}
	r.must(d.Close(), "close the imported VDI")
	return true
}
