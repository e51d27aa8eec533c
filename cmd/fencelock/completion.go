//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v3"
)

// completionFlag is the argument that the completion scripts of package cli add to the command line
// when the user presses Tab.
const completionFlag = "--generate-shell-completion"

// complete answers such a request, whose other arguments are args. We must not leave that to package
// cli: if the line contains "--", it runs the command. Without an answer, the shell offers files.
//
// The request includes the word at the cursor only if that begins with a dash. So a last argument
// that is "--" or a whole option may be followed by the beginning of a file name.
func complete(app *cli.Command, args []string) []string {
	if slices.Contains(args, "--") {
		return nil
	}
	if len(args) == 0 || app.Command(args[0]) == nil {
		return commandNames(app)
	}
	c, word := app.Command(args[0]), args[len(args)-1]
	if _, program := split(args[1:], c.Flags); c.Name == "run" && len(program) > 0 {
		return nil
	}
	return slices.DeleteFunc(optionNames(c), func(name string) bool {
		return name == word || !strings.HasPrefix(name, word)
	})
}

func optionNames(c *cli.Command) []string {
	names := []string{"--help"}
	for _, f := range c.Flags {
		names = append(names, "--"+f.Names()[0])
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func commandNames(app *cli.Command) []string {
	names := []string{"completion", "help"} // cli adds them when it runs
	for _, c := range app.Commands {
		names = append(names, c.Name)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

const aboutCompletion = `Load the script when your shell starts:

   bash   source <(fencelock completion bash)
   zsh    source <(fencelock completion zsh)
   fish   fencelock completion fish > ~/.config/fish/completions/fencelock.fish`

// configureCompletion keeps only cli's script for zsh. Those for bash and PowerShell evaluate the
// line, so Tab runs each $(...) in it. In bash, it also runs the command itself after a #, and in
// PowerShell it empties the file after a >. The one for fish never offers files.
func configureCompletion(c *cli.Command) {
	c.Hidden, c.Usage = false, "print the completion script for bash, zsh or fish"
	c.Description = aboutCompletion
	c.Commands = []*cli.Command{
		{Name: "bash", Usage: "Output bash completion script", Action: printBashCompletion},
		c.Command("zsh"),
		{Name: "fish", Usage: "Output fish completion script", Action: printFishCompletion},
	}
	c.Action = func(context.Context, *cli.Command) error {
		return errors.New("completion needs the name of a shell: bash, zsh or fish")
	}
}

func printFishCompletion(_ context.Context, fish *cli.Command) error {
	script, err := fish.Root().ToFishCompletion()
	if err != nil {
		return err
	}
	_, err = fmt.Print(script)
	return err
}

func printBashCompletion(_ context.Context, bash *cli.Command) error {
	app := bash.Root()
	var cases strings.Builder
	for _, c := range app.Commands {
		fmt.Fprintf(&cases, "\t%s) offered='%s' ;;\n",
			strings.Join(c.Names(), "|"), strings.Join(optionNames(c), " "))
	}
	_, err := fmt.Printf(bashCompletion, cases.String(), strings.Join(commandNames(app), " "))
	return err
}

const bashCompletion = `_fencelock() {
	local word=${COMP_WORDS[COMP_CWORD]} offered i
	case ${COMP_WORDS[1]} in
%s	esac
	COMPREPLY=() # if it stays empty, bash offers files
	for ((i = 2; i < COMP_CWORD; i++)); do
		if [[ ${COMP_WORDS[i]} == -- ]]; then
			if ((i == COMP_CWORD - 1)) && [[ $word != */* ]]; then
				COMPREPLY=($(compgen -c -- "$word"))
			fi
			return
		fi
	done
	if ((COMP_CWORD == 1)); then
		COMPREPLY=($(compgen -W '%s' -- "$word"))
	elif [[ $word == -* ]]; then
		COMPREPLY=($(compgen -W "$offered" -- "$word"))
	fi
}
complete -o bashdefault -o default -F _fencelock fencelock
`
