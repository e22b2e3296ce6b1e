package console

import (
	"cmp"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/internal/text/statename"
)

// badge is the data of the part "state". Tone is the class that colors it, and Reason explains it on the pages that have room.
type badge struct{ Label, Tone, Reason string }

// tones colors the words of package statename. The others are neutral.
var tones = map[string]string{
	"active": "good", "succeeded": "good", "up": "good", "done": "good",
	"ready": "accent", "queued": "accent", "change": "accent",
	"running": "violet", "draining": "violet", "poisoned": "violet", "access": "violet",
	"paused": "warn", "retrying": "warn", "expired": "warn", "late": "warn", "restored": "warn", "purge": "warn", "recovery": "warn",
	"dead": "bad", "failed": "bad", "failed-final": "bad", "lost": "bad", "timed-out": "bad", "denial": "bad",
	"blocked": "warn", "step-failed": "bad", "failing": "bad", "too-large": "bad",
}

var wordSeparators = strings.NewReplacer("-", " ", ",", ", ", ":", ": ")

// labelOf writes a word of the command line as a label, such as "Timed out" for timed-out.
func labelOf(word string) string { return strings.ToUpper(word[:1]) + wordSeparators.Replace(word[1:]) }

// badgeOf presents a value of any API enum.
func badgeOf(e protoreflect.Enum) badge {
	word := statename.Of(e)
	if word == "unspecified" {
		return badge{}
	}
	return badgeOfWord(word)
}

func badgeOfWord(word string) badge {
	return badge{Label: labelOf(word), Tone: cmp.Or(tones[word], "neutral")}
}

func (b badge) because(reason string) badge {
	b.Reason = reason
	return b
}

// enumOptions returns the label and the parameter of each value of e's type, in order. The first one, labelled all, selects everything.
func enumOptions(all string, e protoreflect.Enum) []fact {
	options, values := []fact{{all, ""}}, e.Descriptor().Values()
	for i := 1; i < values.Len(); i++ {
		value := e.Type().New(values.Get(i).Number())
		options = append(options, fact{badgeOf(value).Label, statename.Of(value)})
	}
	return options
}
