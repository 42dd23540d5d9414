package main

import (
	"testing"

	"github.com/kubernetes-csi/csi-test/v5/pkg/sanity"
	"github.com/onsi/ginkgo/v2"
	"github.com/onsi/gomega"
)

// TestSanity runs csi-sanity with file systems, and on true devices also with block volumes.
func TestSanity(t *testing.T) {
	r := newRig(t)
	accessTypes := []string{"mount"}
	if r.pod != nil {
		accessTypes = append(accessTypes, "block")
	}
	for _, access := range accessTypes {
		c := sanity.NewTestConfig()
		c.Address, c.ControllerAddress = r.endpoint, r.controller
		c.TargetPath, c.StagingPath = r.dir+"/target", r.dir+"/staging"
		c.TestVolumeAccessType = access
		c.TestVolumeSize, c.TestVolumeExpandSize = 16*mib, 32*mib
		c.TestVolumeMutableParameters = map[string]string{"iops": "5000"}
		c.TestNodeVolumeAttachLimit = true
		c.IdempotentCount = 2
		ginkgo.Describe(access, func() { t.Cleanup(sanity.GinkgoTest(&c).Finalize) })
	}
	gomega.RegisterFailHandler(ginkgo.Fail)
	ginkgo.RunSpecs(t, "csi-sanity")
}
