package main

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/plain"
)

// completions say what shells offer for arguments and for the values of flags. The longest key that
// fits a command counts; {} offers nothing.
var completions = cmdline.Sources{
	"NAME":    cmdline.VDIs,
	"NODE":    cmdline.NodeIDs,
	"DIR":     cmdline.Dirs,
	"OUT-DIR": cmdline.Dirs,
	"FILE":    cmdline.Files,
	"SOURCE":  cmdline.Files,
	"TARGET":  cmdline.Files,
	"SET":     cmdline.MirrorSets,
	"SHELL":   cmdline.OneOf("bash", "zsh", "fish"),

	"--snapshot":         cmdline.Snapshots,
	"--format":           cmdline.OneOf("raw", "qcow2", "vmdk", "vhdx", "vdi"),
	"--log-level":        cmdline.OneOf("debug", "info", "warn", "error"),
	"--log-format":       cmdline.OneOf("text", "json"),
	"--key-file":         cmdline.Files,
	"--new-key-file":     cmdline.Files,
	"--archive-key-file": cmdline.Files,
	"--socket":           cmdline.Files,
	"--dir":              cmdline.Dirs,
	"--nbd-socket":       cmdline.Files,
	"--nbd-tls":          cmdline.OneOf("off", "allow", "require"),
	"--nbd-tls-dir":      cmdline.Dirs,
	"--nbd-tls-access":   cmdline.Files,

	"setup --drive":               cmdline.Files,
	"--bundle":                    cmdline.Files,
	"--authority":                 cmdline.Dirs,
	"--join-token-file":           cmdline.Files,
	"cluster secure STEP":         cmdline.OneOf("accept", "prefer", "require"),
	"node maintenance SWITCH":     cmdline.OneOf("on", "off"),
	"node profile KIND":           cmdline.OneOf("cpu", "heap", "allocs", "goroutine"),
	"cluster acknowledge CODE":    cmdline.OneOf(findingCodes()...),
	"vdi top --sort":              cmdline.OneOf("requests", "bytes", "latency"),
	"cluster token ID":            {},
	"cluster watch ARG":           cmdline.Files,
	"cluster watch --exec":        cmdline.Files,
	"cluster watch --state":       cmdline.Files,
	"cluster set KEY":             {Words: clusterSettingKeys},
	"cluster set VALUE":           cmdline.OneOf("default"),
	"mirror run SITE":             {},
	"mirror keep RULE":            cmdline.OneOf("none"),
	"mirror verify --repair-from": cmdline.OneOf("primary", "standby"),
	"backup TARGET":               cmdline.Dirs,
	"vdi KEY":                     cmdline.Attributes,
	"vdi set KEY":                 {Words: diskSettingKeys},
	"vdi backup --from":           cmdline.Snapshots,
	"vdi export NAME":             cmdline.Exports,
	"vdi undelete NAME":           cmdline.Trashed,
	"vdi undelete --snapshot":     cmdline.TrashedSnapshots,
	"vdi create NAME":             {},
	"vdi import NAME":             {},
	"vdi snapshot --snapshot":     {},
	"tls NAME":                    {},
	"disk export NAME":            cmdline.Dirs, // it may be another DIR

	"nvme HOSTNQN":     {},
	"nvme grant NAME":  cmdline.Exports,
	"nvme revoke NAME": cmdline.Exports,

	"access USER":        cmdline.Users,
	"access --user":      cmdline.Users,
	"access PATTERN":     cmdline.VDIs,
	"access --vdi":       cmdline.VDIs,
	"access ROLE":        cmdline.OneOf("client", "reader", "operator", "administrator"),
	"access --role":      cmdline.OneOf("client", "reader", "operator", "administrator"),
	"access RIGHT":       cmdline.OneOf("read", "write", "mirror"),
	"access WHO":         cmdline.OneOf("everybody", "readers"),
	"access --kind":      cmdline.OneOf("change", "open", "refusal"),
	"access create USER": {},
	"access ID":          {},

	"access --tenant":      cmdline.Tenants,
	"tenant TENANT":        cmdline.Tenants,
	"tenant create TENANT": {},
	"tenant HOSTNQN":       {},
}

func clusterSettingKeys(context.Context, *cmdline.Line, string) (words []cmdline.Word) {
	for _, key := range state.SettingKeys {
		words = append(words, cmdline.Word{Text: key, About: settingWords[key]})
	}
	return words
}

func diskSettingKeys(context.Context, *cmdline.Line, string) (words []cmdline.Word) {
	for _, d := range state.DiskSettings {
		words = append(words, cmdline.Word{Text: d.Key + "=", About: d.Help})
	}
	return words
}

func (s *shell) completionCommand() *cli.Command {
	return &cli.Command{Name: "completion", Usage: "print the shell completion script: eval \"$(sheep completion bash)\"", ArgsUsage: "SHELL",
		Action: func(c *cli.Context) error {
			script, err := cmdline.CompletionScripts.ReadFile(c.Args().First())
			if err != nil {
				return usagef("sheep completion: unknown shell '%s': use bash, zsh or fish", c.Args().First())
			}
			s.printf("%s", plain.Lines(script))
			return nil
		}}
}
