package identity

import (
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
	s := &snapshot{
		records: records, mode: modeRecord{Mode: access.Off}, byHash: map[access.Hash]*knownToken{},
		byCertificate: map[string][]access.Grant{}, byIssuer: map[string][]access.Binding{},
	}
	var first error
	for _, key := range slices.Sorted(maps.Keys(records.Values)) {
		if err := s.add(key, records.Values[key]); err != nil && first == nil {
			first = fmt.Errorf("access record %s: %w", key, err)
		}
	}
	return s, first
}

func (s *snapshot) add(key string, value []byte) (err error) {
	if name, ok := strings.CutPrefix(key, tokenPrefix); ok {
		return s.addToken(name, value)
	}
	if name, ok := strings.CutPrefix(key, bindingPrefix); ok {
		return s.addBinding(name, value)
	}
	if key == modeKey {
		s.mode, err = decodeMode(append([]byte{}, value...)) // an empty record is damaged, not absent
	}
	return err
}

func (s *snapshot) addToken(name string, value []byte) error {
	var r tokenRecord
	if err := json.Unmarshal(value, &r); err != nil {
		return err
	}
	if len(r.SHA256) != len(access.Hash{}) {
		return errors.New("its hash is damaged")
	}
	t := access.Token{
		Name: name, Hash: access.Hash(r.SHA256), Grants: grantsOf(r.Grants), Created: r.Created, Expires: r.Expires, CreatedBy: r.CreatedBy,
	}
	s.tokens = append(s.tokens, t)
	s.byHash[t.Hash] = &knownToken{Token: t, principal: access.Principal{Name: "token:" + name, Grants: t.Grants}}
	return nil
}

func (s *snapshot) addBinding(name string, value []byte) error {
	var r bindingRecord
	if err := json.Unmarshal(value, &r); err != nil {
		return err
	}
	claim := r.claim()
	b := access.Binding{
		Name: name, Certificate: r.Certificate, Issuer: claim.Issuer, Claim: claim.Claim, Value: claim.Value, Match: claim.Match,
		Grants: grantsOf(r.Grants), Updated: r.Updated, UpdatedBy: r.UpdatedBy,
	}
	s.bindings = append(s.bindings, b)
	if b.Certificate != "" {
		subject := canonicalName(b.Certificate)
		s.byCertificate[subject] = append(s.byCertificate[subject], b.Grants...)
		return nil
	}
	s.byIssuer[b.Issuer] = append(s.byIssuer[b.Issuer], b)
	return nil
}

// has reports whether there is a record with the given key.
func (s *snapshot) has(key string) bool {
	_, ok := s.records.Values[key]
	return ok
}
