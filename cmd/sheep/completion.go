package main

import (
	"context"
	"io"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/plain"
)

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

// archivedNames offers the VDIs of the archive in the first argument.
func archivedNames(ctx context.Context, l *cmdline.Line, _ string) (words []cmdline.Word) {
	a, err := (&shell{err: io.Discard}).readArchive(l.Context(ctx), l.Args[0])
	if err != nil {
		return nil
	}
	folders, _ := a.Folders()
	for _, f := range folders {
		words = append(words, cmdline.Word{Text: f.Name})
	}
	return words
}

func (s *shell) completionCommand() *command {
	return &command{Command: cli.Command{Name: "completion", Usage: "print the shell completion script: eval \"$(sheep completion bash)\"", Action: func(c *cli.Context) error {
		script, err := cmdline.CompletionScripts.ReadFile(c.Args().First())
		if err != nil {
			return usagef("sheep completion: unknown shell '%s': use bash, zsh or fish", c.Args().First())
		}
		s.printf("%s", plain.Lines(script))
		return nil
	}}, Topic: "Other", Args: []argument{{Name: "SHELL", Help: "bash, zsh or fish", Complete: cmdline.OneOf("bash", "zsh", "fish")}},
		Examples: []string{"sheep completion bash >/etc/bash_completion.d/sheep", "sheep completion fish | source"}}
}
