//go:build compat

package main

import "testing"

// beforeMove defines its types in the public package rpc.
var beforeMove = files{
	"go.mod": "module example.test/m\n\ngo 1.26\n",
	"go.sum": "",
	"rpc/rpc.go": `package rpc

type ShardCommand struct{ Shard uint32; Body string; Trace trace }
func (ShardCommand) Size() int { return 0 }
type ShardID uint32
type trace struct{ Span string }
type Outcome struct{ Err error }
type Proposer interface{ Do(ShardCommand) Outcome }
type Key struct{ Tenant string; hash int }
type Kind int
const Retry Kind = 1
type Page[T any] struct{ Items []T }
type Limits struct{ Rate int }
type Busy struct{ Reason string }
type Closed struct{ Reason string }
type Batch struct{ Outcome; *Key }
type Reason string
const Full Reason = "full"
`,
	"route/route.go": `package route

import "example.test/m/rpc"

const DefaultReason = rpc.Full
func Send(rpc.Proposer, []rpc.ShardCommand) (p rpc.Page[rpc.Outcome]) { return }
func Report(rpc.Outcome) {}
type Request struct{ rpc.ShardID }
`,
}

// afterMove has the same API, with the types in internal packages. Some are renamed, and route uses both of their names.
var afterMove = files{
	"go.mod": beforeMove["go.mod"],
	"go.sum": "",
	"internal/shard/shard.go": `package shard

type Command struct{ Shard uint32; Body string; Trace Tracing }
func (Command) Size() int { return 0 }
type ID uint32
type Tracing struct{ Span string }
type Outcome struct{ Err error }
type LikeOutcome struct{ Err error }
type Proposer interface{ Do(Command) Outcome }
type Key struct{ Tenant string; hash int }
type Kind int
const Retry Kind = 1
type Page[T any] struct{ Items []T }
type Limits struct{ Rate int }
type Quota struct{ Jobs int }
type Busy struct{ Reason string }
type Closed struct{ Reason string }
`,
	"rpc/internal/reason/reason.go": "package reason\n\ntype Text string\n\nconst Full Text = \"full\"\n",
	"rpc/rpc.go": `package rpc

import ("example.test/m/internal/shard"; "example.test/m/rpc/internal/reason")

type ShardCommand = shard.Command
type ShardID = shard.ID
type Outcome = shard.Outcome
type Proposer = shard.Proposer
type Key = shard.Key
type Kind = shard.Kind
const Retry = shard.Retry
type Page[T any] = shard.Page[T]
type Limits = shard.Limits
type Busy = shard.Busy
type Closed = shard.Closed
type Batch struct{ shard.Outcome; *Key }
type Reason = reason.Text
const Full = reason.Full
`,
	"route/route.go": `package route

import ("example.test/m/internal/shard"; "example.test/m/rpc")

const DefaultReason = rpc.Full // route cannot import the package that defines its type
func Send(rpc.Proposer, []shard.Command) (p shard.Page[rpc.Outcome]) { return }
func Report(shard.Outcome) {}
type Request struct{ rpc.ShardID }
`,
}

func TestToolsResolveAliases(t *testing.T) {
	t.Parallel()
	breaks := []struct{ old, new, want string }{
		{"Body string;", "", "./rpc.ShardCommand.Body: removed"},
		{"Shard uint32", "Shard uint64", "./rpc.ShardCommand.Shard: changed from uint32 to uint64"},
		{"Span string", "", ".Span: removed"},
		{"Items []T", "Rows []T", "./rpc.Page.Items: removed"},
		{"func (Command) Size() int { return 0 }", "", "./rpc.ShardCommand.Size: removed"},
		{"Do(Command) Outcome", "Do(Command) Outcome; Close()", "./rpc.Proposer.Close: added"},
		{"hash int", "hash []int", "./rpc.Key: old is comparable, new is not"},
		{"Retry Kind = 1", "Retry Kind = 2", "./rpc.Retry: value changed from 1 to 2"},
		{"= shard.Limits", "= shard.Quota", "./rpc.Limits.Rate: removed"},
		{"Report(shard.Outcome)", "Report(shard.LikeOutcome)", "./route.Report: changed"},
		{"= shard.Closed", "= shard.Busy", "./rpc.Closed: merged with ./rpc.Busy"},
		{"struct{ rpc.ShardID }", "struct{ shard.ID }", "./route.Request.ShardID: removed"},
	}
	for name, released := range map[string]files{"released before the move": beforeMove, "released with aliases": afterMove} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			expect := recordSurface(t, "go-api.zip", released)
			expect(beforeMove)
			expect(afterMove)
			expect(edited(t, afterMove,
				"Body string;", "Body string; Priority int;",
				"Tracing", "Trail",
				"Quota struct{ Jobs int }", "Quota []int",
				"func Report", "type Result = shard.Outcome\nfunc Report",
			))

			broken := afterMove
			var want []string
			for _, b := range breaks {
				broken, want = edited(t, broken, b.old, b.new), append(want, b.want)
			}
			expect(broken, want...)
		})
	}
}
