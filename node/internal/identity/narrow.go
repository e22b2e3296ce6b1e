package identity

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/internal/api/access"
)

// Narrow returns a token or binding that allows only what both an earlier and a later value of its record allow, or false if nothing
// is left. The later value is nil if the record was deleted. Other records, and damaged earlier values, are returned unchanged.
func Narrow(key string, earlier, later []byte) (value []byte, isKept bool) {
	switch {
	case bytes.Equal(earlier, later):
	case strings.HasPrefix(key, tokenPrefix):
		return narrowRecord(earlier, later, (*tokenRecord).narrow)
	case strings.HasPrefix(key, bindingPrefix):
		return narrowRecord(earlier, later, (*bindingRecord).narrow)
	}
	return earlier, true
}

func narrowRecord[R any](earlier, later []byte, narrow func(*R, R) bool) ([]byte, bool) {
	var record, next R
	if json.Unmarshal(earlier, &record) != nil {
		return earlier, true // CheckBackedUp reports it
	}
	if json.Unmarshal(later, &next) != nil || !narrow(&record, next) {
		return nil, false
	}
	return encode(record), true
}

func (t *tokenRecord) narrow(later tokenRecord) (isKept bool) {
	if t.Expires.IsZero() || !later.Expires.IsZero() && later.Expires.Before(t.Expires) {
		t.Expires = later.Expires
	}
	t.Grants = commonGrants(t.Grants, later.Grants)
	return len(t.Grants) > 0 && bytes.Equal(t.SHA256, later.SHA256)
}

// narrow drops a binding whose condition has changed, because one binding cannot require both conditions.
func (b *bindingRecord) narrow(later bindingRecord) (isKept bool) {
	b.Grants = commonGrants(b.Grants, later.Grants)
	return len(b.Grants) > 0 && b.Certificate == later.Certificate && b.claim() == later.claim()
}

// commonGrants returns at most access.MaxGrants grants that allow only what both lists allow.
func commonGrants(first, second []grantRecord) (common []grantRecord) {
	for _, a := range first {
		for _, b := range second {
			g := grantRecord{
				Role: commonRole(a.Role, b.Role), Tenants: commonPatterns(a.Tenants, b.Tenants), Queues: commonPatterns(a.Queues, b.Queues),
				ReadPayloads: a.ReadPayloads && b.ReadPayloads,
			}
			if access.Grant(g).Validate() == nil && !slices.ContainsFunc(common, g.isWithin) {
				common = append(slices.DeleteFunc(common, func(other grantRecord) bool { return other.isWithin(g) }), g)
			}
		}
	}
	return common[:min(len(common), access.MaxGrants)]
}

func (g grantRecord) isWithin(other grantRecord) bool {
	return commonRole(g.Role, other.Role) == g.Role && (other.ReadPayloads || !g.ReadPayloads) &&
		len(patternsWithin(g.Tenants, other.Tenants)) == len(g.Tenants) && len(patternsWithin(g.Queues, other.Queues)) == len(g.Queues)
}

// commonRole returns the greatest role that both include, or 0. Only an admin includes a worker.
func commonRole(a, b access.Role) access.Role {
	if (a == access.Worker) != (b == access.Worker) && max(a, b) != access.Admin {
		return 0
	}
	return min(a, b)
}

// commonPatterns matches the names that both lists match. Two patterns overlap only if one includes the other.
func commonPatterns(a, b []string) []string {
	common := append(patternsWithin(a, b), patternsWithin(b, a)...)
	slices.Sort(common)
	common = slices.Compact(common)
	return common[:min(len(common), access.MaxPatterns)]
}

// patternsWithin returns those of the patterns that one of the others includes.
func patternsWithin(patterns, others []string) []string {
	return slices.DeleteFunc(slices.Clone(patterns), func(pattern string) bool {
		return !slices.ContainsFunc(others, func(other string) bool {
			prefix, isPrefix := strings.CutSuffix(other, access.All)
			return other == pattern || isPrefix && strings.HasPrefix(pattern, prefix)
		})
	})
}
