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
	// It replaces no mirrored VDI.
	health.NotMirrored: "vdi/mirror TestReplacedVDIIsReportedAsNotMirrored",
	// It needs a bad block on all copies, and an older copy that proves nothing.
	health.BlocksSetAside: "cluster/replica TestR34UnprovedBlocksAreSetAside",
	// It damages blocks, but no catalog or journal.
	health.DataInDoubt:  "tests/damage TestR39CopyInDoubtWaitsForTheHealthyOne",
	health.DataDisputed: "tests/damage TestR40CopyRefusesAResyncThatLacksItsWrites",
	// It lasts for a moment only.
	health.Rescuing: rare,
	// Its programs cannot write a cluster that is too old for them.
	health.LevelTooOld: "cluster/node TestOutdatedClusterWaitsForTheUpgrade",
	// Its cluster is open, so it has no tenants, keys or secrets.
	health.SecurityWeak:   rare,
	health.QuotaNear:      "tests/world TestATenantNearItsQuotaIsAFinding",
	health.NVMePortal:     "tests/world TestEncryptedExport",
	health.NVMeOldSecrets: "tests/world TestNewSecretsCutNoHostOff",
	// It has no guests with agents.
	health.GuestFrozen: "tests/world TestHooksThatFail",
	// Simulated connections are not limited.
	health.ConnectionLimit: rare,
	// Its machines share one clock.
	health.ClockWrong: rare,
	// Its guests are light, its links lose nothing, and few of its faults meet the same node.
	health.PacketLoss:   "tests/world TestLinkThatLosesPackets",
	health.Overloaded:   "tests/world TestR37DeepQueueWaitsAtItsGuest",
	health.NodeFlapping: "tests/world TestR38FlappingNodeStaysOut",
	// It takes four weeks.
	health.ScrubOverdue: rare,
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
