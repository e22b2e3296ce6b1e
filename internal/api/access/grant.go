// Package access defines who a caller is and what it may do. It has the pure rules, and the interfaces through which package rpc
// reaches the node's credentials, rate limits and audit log. docs/security.md describes the model.
//
// A Principal and its grants never change once they are made, so they can be shared between goroutines.
package access

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Role is a fixed set of permissions. Its values are those of carillon.v1.Role.
type Role int32

// The roles. Each of Viewer, Producer, Operator and Admin includes the ones before it.
const (
	Viewer Role = iota + 1
	Producer
	Worker
	Operator
	Admin
)

var roleNames = []string{Viewer: "viewer", Producer: "producer", Worker: "worker", Operator: "operator", Admin: "admin"}

func (r Role) String() string {
	if r < Viewer || r > Admin {
		return fmt.Sprintf("role %d", int32(r))
	}
	return roleNames[r]
}

// Permission is something that a grant allows for its tenants and queues.
type Permission uint8

const (
	// Read allows reading jobs, executions and settings, without their protected fields.
	Read Permission = iota + 1
	// ReadPayloads allows reading the protected fields: payloads, payload references, headers, progress, results and error text.
	ReadPayloads
	// Write allows creating and changing jobs, and cancelling executions.
	Write
	// Work allows claiming executions and reporting on them.
	Work
	// Operate allows handling dead letters, and changing settings, pause rules and the placement of shards.
	Operate
	// Administer allows managing access, reading the audit log, and removing tenants and nodes.
	Administer
)

// Requirement names what a grant needs in order to include p, for use in an error message.
func (p Permission) Requirement() string {
	return [...]string{
		Read: "a viewer, producer or operator grant", ReadPayloads: "permission to read payloads", Write: "a producer or operator grant",
		Work: "a worker grant", Operate: "an operator grant", Administer: "the admin role",
	}[p]
}

// All is the pattern that matches every name. As an argument of Allows it asks about all tenants or all queues at once.
const All = "*"

// Any, as an argument of Allows, asks whether there is at least one tenant or queue for which the permission holds.
const Any = "?"

// Limits of a grant.
const (
	// MaxPatterns limits the tenants, and the queues, of one grant.
	MaxPatterns = 64
	// MaxPatternBytes limits the length of a pattern.
	MaxPatternBytes = 129
)

// Grant gives a role for the jobs that belong to one of its tenants and are in one of its queues. A pattern is a name, or a prefix
// followed by "*".
type Grant struct {
	Role            Role
	Tenants, Queues []string
	ReadPayloads    bool
}

// Validate reports the first rule that g breaks. Worker and admin grants must have the single tenant pattern All.
func (g Grant) Validate() error {
	allTenants, allQueues := slices.Equal(g.Tenants, []string{All}), slices.Equal(g.Queues, []string{All})
	switch {
	case g.Role < Viewer || g.Role > Admin:
		return errors.New("role must be viewer, producer, worker, operator or admin")
	case g.Role == Worker && !allTenants:
		return errors.New("a worker receives the jobs of every tenant in its queues, so its grant cannot name tenants; " +
			"give each tenant its own queues, and grant a prefix such as acme.*")
	case g.Role == Worker && g.ReadPayloads:
		return errors.New("a worker already receives the payloads of the jobs that it claims; add a viewer grant to read others")
	case g.Role == Admin && (!allTenants || !allQueues):
		return errors.New("an admin can create any token, so its grant cannot be limited to tenants or queues; use the operator role")
	}
	if err := validatePatterns("tenants", g.Tenants); err != nil {
		return err
	}
	return validatePatterns("queues", g.Queues)
}

func validatePatterns(field string, patterns []string) error {
	if len(patterns) == 0 || len(patterns) > MaxPatterns {
		return fmt.Errorf("%s must have 1 to %d names or patterns, has %d; * matches all", field, MaxPatterns, len(patterns))
	}
	for _, p := range patterns {
		if p == "" || len(p) > MaxPatternBytes || strings.ContainsFunc(strings.TrimSuffix(p, All), isForbiddenInName) {
			return fmt.Errorf("%s has %.140q, which is not a name, a prefix followed by *, or * alone", field, p)
		}
	}
	return nil
}

func isForbiddenInName(r rune) bool {
	isAlphanumeric := 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9'
	return !isAlphanumeric && !strings.ContainsRune("._:@+{}-", r)
}

func (g Grant) includes(p Permission) bool {
	switch p {
	case Read:
		return g.Role != Worker
	case ReadPayloads:
		return g.ReadPayloads
	case Write:
		return g.Role == Producer || g.Role == Operator || g.Role == Admin
	case Work:
		return g.Role == Worker || g.Role == Admin
	case Operate:
		return g.Role == Operator || g.Role == Admin
	case Administer:
		return g.Role == Admin
	}
	return false
}

func (g Grant) allows(p Permission, tenant, queue string) bool {
	return g.includes(p) && matches(g.Tenants, tenant) && matches(g.Queues, queue)
}

func matches(patterns []string, name string) bool {
	for _, pattern := range patterns {
		prefix, isPrefix := strings.CutSuffix(pattern, All)
		if name == Any || pattern == name || isPrefix && strings.HasPrefix(name, prefix) {
			return true
		}
	}
	return false
}

// Owner is the name of the user who runs a server that is embedded in `carillon cron`.
const Owner = "owner"

// Principal is an authenticated caller.
type Principal struct {
	// Name identifies the caller in the audit log, in rate limits and as the owner of claims and tasks. It starts with the source of
	// the identity: "token:NAME", "oidc:SUBJECT", "oidc/ISSUER:SUBJECT" or "cert:NAME". The bootstrap token is "admin-token".
	Name   string
	Grants []Grant
	// Hints tell the caller why bindings that nearly match it do not apply.
	Hints []string
	// Unconfirmed is set if the grants come from access records that are older than the node allows. It is sent to the caller.
	Unconfirmed error
}

// Allows reports whether one of the grants gives the permission for both the tenant and the queue. Either may be All or Any, so
// names that come from a request must not be passed unless they are valid.
func (pr *Principal) Allows(p Permission, tenant, queue string) bool {
	for i := range pr.Grants {
		if pr.Grants[i].allows(p, tenant, queue) {
			return true
		}
	}
	return false
}

// AllowsAsProducer is Allows for producer grants only. What a producer does with its own jobs is routine, and is not audited.
func (pr *Principal) AllowsAsProducer(p Permission, tenant, queue string) bool {
	return slices.ContainsFunc(pr.Grants, func(g Grant) bool { return g.Role == Producer && g.allows(p, tenant, queue) })
}

// NamesQueue reports whether a grant to read names the queue or a prefix of it, as opposed to covering all queues.
func (pr *Principal) NamesQueue(queue string) bool {
	return slices.ContainsFunc(pr.Grants, func(g Grant) bool { return !matches(g.Queues, All) && g.allows(Read, Any, queue) })
}

// Unrestricted returns a grant that allows everything.
func Unrestricted() Grant {
	return Grant{Role: Admin, Tenants: []string{All}, Queues: []string{All}, ReadPayloads: true}
}
