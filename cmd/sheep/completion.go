package main

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cmd/sheep/args"
	"github.com/sheepdog-go/sheepdog/cmd/sheep/complete"
)

// completions say what shells offer for arguments and for the values of flags. The longest key that
// fits a command counts; {} offers nothing.
var completions = complete.Sources{
	"NAME":    complete.VDIs,
	"ID":      complete.NodeIDs,
	"DIR":     complete.Dirs,
	"OUT-DIR": complete.Dirs,
	"FILE":    complete.Files,
	"SOURCE":  complete.Files,
	"TARGET":  complete.Files,
	"SHELL":   complete.OneOf("bash", "zsh", "fish"),

	"--snapshot":       complete.Snapshots,
	"--format":         complete.OneOf("raw", "qcow2", "vmdk", "vhdx", "vdi"),
	"--log-level":      complete.OneOf("debug", "info", "warn", "error"),
	"--log-format":     complete.OneOf("text", "json"),
	"--key-file":       complete.Files,
	"--new-key-file":   complete.Files,
	"--dir":            complete.Dirs,
	"--nbd-socket":     complete.Files,
	"--nbd-tls":        complete.OneOf("off", "allow", "require"),
	"--nbd-tls-dir":    complete.Dirs,
	"--nbd-tls-access": complete.Files,

	"--authority":             complete.Dirs,
	"--join-token-file":       complete.Files,
	"cluster secure STEP":     complete.OneOf("accept", "prefer", "require"),
	"cluster token ID":        {},
	"cluster set KEY":         {Words: clusterSettingKeys},
	"cluster set VALUE":       complete.OneOf("default"),
	"vdi KEY":                 complete.Attributes,
	"vdi set KEY":             {Words: diskSettingKeys},
	"vdi backup --from":       complete.Snapshots,
	"vdi export NAME":         complete.Exports,
	"vdi undelete NAME":       complete.Trashed,
	"vdi undelete --snapshot": complete.TrashedSnapshots,
	"vdi create NAME":         {},
	"vdi import NAME":         {},
	"vdi snapshot --snapshot": {},
	"tls NAME":                {},
	"disk export NAME":        complete.Dirs, // it may be another DIR

	"access USER":        complete.Users,
	"access --user":      complete.Users,
	"access PATTERN":     complete.VDIs,
	"access --vdi":       complete.VDIs,
	"access ROLE":        complete.OneOf("client", "reader", "operator", "administrator"),
	"access --role":      complete.OneOf("client", "reader", "operator", "administrator"),
	"access RIGHT":       complete.OneOf("read", "write"),
	"access WHO":         complete.OneOf("everybody", "readers"),
	"access --kind":      complete.OneOf("change", "open", "refusal"),
	"access create USER": {},
	"access ID":          {},
}

func clusterSettingKeys(context.Context, *args.Line, string) (words []complete.Word) {
	for _, key := range state.SettingKeys {
		words = append(words, complete.Word{Text: key, About: settingWords[key]})
	}
	return words
}

func diskSettingKeys(context.Context, *args.Line, string) (words []complete.Word) {
	for _, d := range state.DiskSettings {
		words = append(words, complete.Word{Text: d.Key + "=", About: d.Help})
	}
	return words
}

func (s *shell) completionCommand() *cli.Command {
	return &cli.Command{Name: "completion", Usage: "print what a shell needs to complete words: eval \"$(sheep completion bash)\"", ArgsUsage: "SHELL",
		Action: func(c *cli.Context) error {
			if err := arguments(c, "SHELL"); err != nil {
				return err
			}
			script, err := complete.Scripts.ReadFile(c.Args().First())
			if err != nil {
				return usagef("sheep completion: unknown shell '%s': use bash, zsh or fish", c.Args().First())
			}
			s.printf("%s", script)
			return nil
		}}
}
