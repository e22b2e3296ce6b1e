package flags

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// maxSuggestions limits the commands that are suggested for a word that many groups have, such as "list".
const maxSuggestions = 3

var retryCommands = []string{"executions retry", "dead-letters requeue", "jobs create --max-attempts 3"}

// Topics maps subjects that have no command of their own to the command lines that deal with them.
var Topics = map[string][]string{
	"workflows": {"jobs create --steps-file FILE", "executions steps"},
	"sequences": {"jobs create --sequence-key KEY", "executions list --sequence-key KEY"},
	"retry":     retryCommands, "retries": retryCommands,
	"handlers": {"tasks"}, "enqueue": {"jobs create"}, "submit": {"jobs create"}, "runs": {"executions"},
	"run": {"serve", "work", "jobs trigger"}, "status": {"cluster status"}, "health": {"cluster status"},
	"nodes": {"cluster status"}, "shards": {"cluster status"}, "dlq": {"dead-letters"}, "webhooks": {"relay"},
	"login": {"contexts set"}, "config": {"contexts", "serve --config FILE"}, "users": {"tokens", "bindings"},
	"stats": {"throughput", "tasks"}, "metrics": {"throughput", "tasks"}, "alerts": {"notify"}, "notifications": {"notify"},
	"crontab": {"cron"}, "benchmark": {"bench"}, "certificates": {"certs"}, "snapshots": {"backup"},
}

// DidYouMeanCommand is like DidYouMean for a word that is none of a group's commands, which are in siblings. It also searches
// Topics and all, the full names of the program's commands without "carillon", with the most common first. An exact match anywhere
// is preferred to a correction of the spelling.
//
// Below the top level, the user has already named a subject. A verb that several groups share is then not suggested, since
// 'jobs delete' is no substitute for 'tokens delete'.
func DidYouMeanCommand(typed string, siblings, all []string, isTopLevel bool) string {
	typed = strings.ToLower(typed)
	var matches []string
	for _, words := range [][]string{Synonyms[typed], {typed, typed + "s", strings.TrimSuffix(typed, "s")}} {
		if i := slices.IndexFunc(words, func(word string) bool { return slices.Contains(siblings, word) }); i >= 0 {
			matches = append(matches, words[i])
		}
	}
	if len(matches) > 0 {
		return question(strings.Join(slices.Compact(matches), " or "))
	}
	byWord := map[string][]string{}
	for _, path := range all {
		word := path[strings.LastIndex(path, " ")+1:]
		byWord[word] = append(byWord[word], path)
	}
	maps.Copy(byWord, Topics)
	correction := nearest(typed, slices.Concat(siblings, slices.Sorted(maps.Keys(byWord))))
	for _, word := range slices.Concat([]string{typed, typed + "s"}, Synonyms[typed], []string{correction}) {
		if slices.Contains(siblings, word) {
			return question(word)
		}
		switch paths := byWord[word]; {
		case len(paths) > 1 && !isTopLevel:
			return DidYouMean(typed, siblings)
		case len(paths) > 0:
			return question(fmt.Sprintf("'carillon %s'", strings.Join(paths[:min(len(paths), maxSuggestions)], "' or 'carillon ")))
		}
	}
	return ""
}
