package identity

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/internal/api/access"
)

// Keys of the access records. Their values are JSON, and the types in this file are their stored format.
const (
	modeKey       = "mode"
	signingKeyKey = "signing-key"
	tokenPrefix   = "token/"
	bindingPrefix = "binding/"
)

// modeRecord is the authentication mode. Version counts its changes, which tells whether a node's copy is newer than the control
// plane's. A cluster without the record is off, at version 0.
type modeRecord struct {
	Mode    access.Mode `json:"mode"`
	Version uint64      `json:"version"`
}

type grantRecord struct {
	Role         access.Role `json:"role"`
	Tenants      []string    `json:"tenants"`
	Queues       []string    `json:"queues"`
	ReadPayloads bool        `json:"read_payloads,omitempty"`
}

type tokenRecord struct {
	SHA256    []byte        `json:"sha256"`
	Grants    []grantRecord `json:"grants"`
	Created   time.Time     `json:"created"`
	Expires   time.Time     `json:"expires,omitzero"`
	CreatedBy string        `json:"created_by"`
}

type bindingRecord struct {
	Certificate string        `json:"certificate,omitempty"`
	Claim       string        `json:"claim,omitempty"`
	Value       string        `json:"value,omitempty"`
	Grants      []grantRecord `json:"grants"`
	Updated     time.Time     `json:"updated"`
	UpdatedBy   string        `json:"updated_by"`
	// JWT replaces Claim and Value, which versions up to 0.5.0 wrote for an exact match with the default issuer.
	JWT *jwtRecord `json:"jwt,omitempty"`
}

type jwtRecord struct {
	Issuer string       `json:"issuer,omitempty"`
	Claim  string       `json:"claim"`
	Value  string       `json:"value"`
	Match  access.Match `json:"match,omitempty"`
}

// claim returns the binding's condition on a JWT, whichever version has written the record.
func (b *bindingRecord) claim() jwtRecord {
	if b.JWT != nil {
		return *b.JWT
	}
	return jwtRecord{Claim: b.Claim, Value: b.Value}
}

// bindingRecordOf returns the stored form of b.
func bindingRecordOf(b access.Binding) bindingRecord {
	r := bindingRecord{Certificate: b.Certificate, Grants: grantRecords(b.Grants), Updated: b.Updated, UpdatedBy: b.UpdatedBy}
	if b.Certificate == "" {
		r.JWT = &jwtRecord{Issuer: b.Issuer, Claim: b.Claim, Value: b.Value, Match: b.Match}
	}
	return r
}

func encode(record any) []byte {
	value, err := json.Marshal(record)
	if err != nil {
		panic(fmt.Sprintf("identity: encode %T: %v", record, err)) // strings, numbers and validated times only
	}
	return value
}

func grantRecords(grants []access.Grant) (records []grantRecord) {
	for _, g := range grants {
		records = append(records, grantRecord(g))
	}
	return records
}

func grantsOf(records []grantRecord) (grants []access.Grant) {
	for _, r := range records {
		grants = append(grants, access.Grant(r))
	}
	return grants
}

// decodeMode returns the mode in value, which is nil if there is no record.
func decodeMode(value []byte) (modeRecord, error) {
	if value == nil {
		return modeRecord{Mode: access.Off}, nil
	}
	var record modeRecord
	if json.Unmarshal(value, &record) != nil || record.Mode < access.Off || record.Mode > access.Enforce {
		return modeRecord{Mode: access.Enforce}, errors.New("it is damaged, so the mode enforce is assumed")
	}
	return record, nil
}

// snapshot is the decoded access records at one revision. It never changes.
type snapshot struct {
	records control.AccessRecords
	// decoded has the *knownToken or access.Binding of each such record that is not damaged, by key.
	decoded map[string]any
	mode    modeRecord
	// tokens and bindings are sorted by name.
	tokens   []access.Token
	bindings []access.Binding

	byHash        map[access.Hash]*knownToken
	byCertificate map[string][]access.Grant
	// byIssuer holds the bindings on claims by the name of their issuer.
	byIssuer map[string][]access.Binding
}

type knownToken struct {
	access.Token
	principal access.Principal
}

// newSnapshot decodes records. The snapshot is usable even with an error: a damaged token or binding grants nothing, and a damaged
// mode counts as enforce.
func newSnapshot(records control.AccessRecords) (*snapshot, error) {
	return new(snapshot).next(records)
}

// next is newSnapshot for a later revision. It decodes only the tokens and bindings whose records have changed.
func (s *snapshot) next(records control.AccessRecords) (*snapshot, error) {
	next := &snapshot{
		records: records, decoded: make(map[string]any, len(records.Values)), mode: modeRecord{Mode: access.Off},
		byHash: make(map[access.Hash]*knownToken, len(s.byHash)), tokens: slices.Grow([]access.Token(nil), len(s.tokens)),
		byCertificate: map[string][]access.Grant{}, byIssuer: map[string][]access.Binding{},
	}
	var first error
	for _, key := range slices.Sorted(maps.Keys(records.Values)) {
		value := records.Values[key]
		if record, ok := s.decoded[key]; ok && bytes.Equal(value, s.records.Values[key]) {
			next.index(key, record)
		} else if err := next.add(key, value); err != nil && first == nil {
			first = fmt.Errorf("access record %s: %w", key, err)
		}
	}
	return next, first
}

func (s *snapshot) add(key string, value []byte) (err error) {
	var record any
	if name, ok := strings.CutPrefix(key, tokenPrefix); ok {
		record, err = decodeToken(name, value)
	} else if name, ok := strings.CutPrefix(key, bindingPrefix); ok {
		record, err = decodeBinding(name, value)
	} else if key == modeKey {
		s.mode, err = decodeMode(append([]byte{}, value...)) // an empty record is damaged, not absent
	}
	if record != nil && err == nil {
		s.index(key, record)
	}
	return err
}

// index adds a decoded token or binding.
func (s *snapshot) index(key string, record any) {
	s.decoded[key] = record
	switch r := record.(type) {
	case *knownToken:
		s.tokens, s.byHash[r.Hash] = append(s.tokens, r.Token), r
	case access.Binding:
		s.bindings = append(s.bindings, r)
		if r.Certificate == "" {
			s.byIssuer[r.Issuer] = append(s.byIssuer[r.Issuer], r)
			return
		}
		subject := canonicalName(r.Certificate)
		s.byCertificate[subject] = append(s.byCertificate[subject], r.Grants...)
	}
}

func decodeToken(name string, value []byte) (*knownToken, error) {
	var r tokenRecord
	if err := json.Unmarshal(value, &r); err != nil {
		return nil, err
	}
	if len(r.SHA256) != len(access.Hash{}) {
		return nil, errors.New("its hash is damaged")
	}
	t := access.Token{
		Name: name, Hash: access.Hash(r.SHA256), Grants: grantsOf(r.Grants), Created: r.Created, Expires: r.Expires, CreatedBy: r.CreatedBy,
	}
	return &knownToken{Token: t, principal: access.Principal{Name: "token:" + name, Grants: t.Grants}}, nil
}

func decodeBinding(name string, value []byte) (access.Binding, error) {
	var r bindingRecord
	if err := json.Unmarshal(value, &r); err != nil {
		return access.Binding{}, err
	}
	claim := r.claim()
	return access.Binding{
		Name: name, Certificate: r.Certificate, Issuer: claim.Issuer, Claim: claim.Claim, Value: claim.Value, Match: claim.Match,
		Grants: grantsOf(r.Grants), Updated: r.Updated, UpdatedBy: r.UpdatedBy,
	}, nil
}

// has reports whether there is a record with the given key.
func (s *snapshot) has(key string) bool {
	_, ok := s.records.Values[key]
	return ok
}
