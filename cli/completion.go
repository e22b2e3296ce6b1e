package cli

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
)

// The completion scripts get their candidates by running the program with --generate-bash-completion.
const bashCompletion = `# carillon completion bash: load with  source <(carillon completion bash)
_carillon() {
  local current="${COMP_WORDS[COMP_CWORD]}"
  local -a line=("${COMP_WORDS[@]:0:COMP_CWORD}")
  if [[ "$current" == -- ]]; then
    line+=(-)  # "--" alone would end the flags.
  elif [[ "$current" == -* ]]; then
    line+=("$current")
  elif [[ "${COMP_WORDS[COMP_CWORD-1]}" == -* ]]; then
    return  # A flag's value.
  fi
  local words
  words="$("${line[@]}" --generate-bash-completion 2>/dev/null)"
  COMPREPLY=($(compgen -W "$words" -- "$current"))
}
complete -o default -F _carillon carillon
`

const zshCompletion = `#compdef carillon
# carillon completion zsh: load with  source <(carillon completion zsh)
_carillon() {
  local current="${words[CURRENT]}"
  local -a line=("${(@)words[1,CURRENT-1]}") answers
  if [[ "$current" == -- ]]; then
    line+=(-)  # "--" alone would end the flags.
  elif [[ "$current" == -* ]]; then
    line+=("$current")
  elif [[ "${line[-1]}" == -* ]]; then
    _files  # A flag's value.
    return
  fi
  answers=("${(@f)$("${line[@]}" --generate-bash-completion 2>/dev/null)}")
  if [[ -n "${answers[1]}" ]]; then
    _describe 'carillon' answers
  else
    _files
  fi
}
compdef _carillon carillon
`

// completionCommand declares the completion command.
func completionCommand() *cmd.Command {
	script := func(shell, examples string, text func(*cli.App) (string, error)) *cmd.Command {
		return &cmd.Command{
			Name: shell, Usage: "Print the completion script for " + shell, Examples: examples, AnyArgs: true,
			Action: cmd.Plain(func(c *cli.Context) error {
				body, err := text(c.App)
				if err != nil {
					return fmt.Errorf("generate completion script: %w", err)
				}
				_, err = fmt.Fprint(c.App.Writer, body)
				return err
			}),
		}
	}
	constant := func(s string) func(*cli.App) (string, error) {
		return func(*cli.App) (string, error) { return s, nil }
	}
	return &cmd.Command{
		Name: "completion", Usage: "Print a shell completion script",
		Description: "Load the script from your shell's startup file to complete commands and flags with the Tab key.",
		Examples: `# Enable completion in the current bash session.
			source <(carillon completion bash)`,
		Subcommands: []*cmd.Command{
			script("bash", `# Add this line to ~/.bashrc
				source <(carillon completion bash)`, constant(bashCompletion)),
			script("zsh", `# Add this line to ~/.zshrc
				source <(carillon completion zsh)`, constant(zshCompletion)),
			script("fish", `# Add this line to ~/.config/fish/config.fish
				carillon completion fish | source`, (*cli.App).ToFishCompletion),
		},
	}
}
