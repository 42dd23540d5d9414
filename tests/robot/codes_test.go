package robot

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/health"
)

// seedsForAllCodes is the length of a run in which every code must occur.
const seedsForAllCodes = 200

// seen has the codes of all findings so far.
var seen = map[health.Code]bool{}

// elsewhere has the codes that the robot does not cause, each with a package and a test that does.
var elsewhere = map[health.Code]string{
	// Its machines have identities of their own.
	health.NodeCloned: rare,
	// It needs a loss of data in one of the few seeds that have a standby.
	health.MirrorDiffers: "vdi/mirror TestVerifySendsLittleAndFindsOneBlock",
	// These last for a moment only.
	health.Electing:     rare,
	health.Rescuing:     rare,
	health.ShuttingDown: rare,
	// All its nodes run this release in an open cluster.
	health.NodeOld:      rare,
	health.SecurityWeak: rare,
	// It has no guests with agents.
	health.GuestFrozen: "tests/world TestHooksThatFail",
	health.NotQuiesced: "tests/world TestHooksThatFail",
	// Its cluster is open, so it has no tenants.
	health.QuotaNear: "tests/world TestATenantNearItsQuotaIsAFinding",
	// Simulated connections are not limited.
	health.ConnectionLimit: rare,
	// It has no NVMe hosts.
	health.NVMeUnserved:   "tests/world TestNV8HostsWithoutACommonPortal",
	health.NVMePathLost:   "tests/world TestNV8HostsWithoutACommonPortal",
	health.NVMePortal:     "tests/world TestEncryptedExport",
	health.NVMeHostLost:   "tests/world TestNV10AFencedHostKeepsNoPathToItsOldDevice",
	health.NVMeTwin:       "tests/world TestNV11ATwinIsRefusedAndReported",
	health.NVMeOldSecrets: "tests/world TestNewSecretsCutNoHostOff",
	// It runs for less than a day.
	health.BackupLate:    "cluster/health TestBackupNotes",
	health.BackupMissing: rare,
	// Its machines share one clock, and its cluster begins at the newest level.
	health.ClockWrong:  rare,
	health.LevelBehind: rare,
	// Only a bug causes it.
	health.StalledUnexplained: rare,
}

const rare = "cluster/health TestEveryCodeHasAScene"

func expectAllCodes(t *testing.T) {
	strikePlainClusters(t)
	for _, k := range health.Kinds {
		if !seen[k.Code] && elsewhere[k.Code] == "" {
			t.Errorf("no seed had the finding %s", k.Code)
		}
	}
}

func TestOtherCodesHaveTests(t *testing.T) {
	for code, where := range elsewhere {
		pkg, name, _ := strings.Cut(where, " ")
		files, _ := filepath.Glob(filepath.Join("../..", pkg, "*_test.go"))
		if !slices.ContainsFunc(files, func(file string) bool {
			text, _ := os.ReadFile(file)
			return strings.Contains(string(text), "\nfunc "+name+"(")
		}) {
			t.Errorf("%s: %s has no %s", code, pkg, name)
		}
	}
}
