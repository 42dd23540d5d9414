package main

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/cli/cmdline"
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
