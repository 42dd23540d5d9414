// Package cmdline adds to urfave/cli what both programs need: flags after arguments, suggestions
// for mistyped words, arguments and examples in the help, a manual page, and shell completion. A
// program declares a tree of Command, from which Build makes the library's App.
//
// Users type flags anywhere (`vdi snapshot NAME -s TAG`, `vdi create -c2 NAME 1G`), but urfave/cli
// stops parsing flags at the first argument. Reorder therefore sorts a command line before it is
// parsed: the path of commands, all flags with their values, "--" if needed, then the arguments.
//
// The completion scripts beside this file call `PROGRAM --complete WORD... BEGUN`, where BEGUN is
// the word under the cursor. The first line of the answer is "files", "dirs" or "words". Each
// further line is a word, a tab and a description. A program calls Complete before it parses its
// command line. Complete only reads the definitions of commands, so completion cannot run one.
package cmdline
