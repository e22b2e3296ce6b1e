package sqljobs

import (
	"context"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/carillon-scheduler/carillon/client/sqljobs/internal/tables"
)

// encoding describes the text of a database. Only PostgreSQL's tables can have another encoding than Unicode.
type encoding struct {
	// isRestricted means that the database cannot store every character.
	isRestricted bool
	// needsDecoding means that connections do not deliver UTF-8, and isSingleByte that they deliver one byte for each character.
	needsDecoding, isSingleByte bool
}

func (t table) readEncoding(ctx context.Context) (e encoding, err error) {
	if t.sql == tables.PostgreSQL {
		err = t.db.QueryRowContext(ctx, `SELECT getdatabaseencoding() NOT IN ('UTF8', 'SQL_ASCII'),
			pg_client_encoding() NOT IN ('UTF8', 'SQL_ASCII'), pg_encoding_max_length(pg_char_to_encoding(pg_client_encoding())) = 1`,
		).Scan(&e.isRestricted, &e.needsDecoding, &e.isSingleByte)
	}
	return e, err
}

// decode converts values to UTF-8 in place. It leaves those that cannot be converted, so that only their rows fail.
//
// The connection cannot do this for all rows, because a producer that declares no encoding, such as pgx, stores UTF-8 in a LATIN1
// database unchanged. Text in a single-byte encoding is practically never valid UTF-8, which tells the two apart.
func (t table) decode(ctx context.Context, e encoding, values ...*string) error {
	for _, value := range values {
		if !e.needsDecoding || isASCII(*value) || e.isSingleByte && utf8.ValidString(*value) {
			continue
		}
		const dataException = "22"
		err := t.db.QueryRowContext(ctx, "SELECT convert_to($1, 'UTF8')", *value).Scan(value)
		if err != nil && !strings.HasPrefix(sqlState(err), dataException) {
			return fmt.Errorf("convert a row to UTF-8: %w", err)
		}
	}
	return nil
}

// decodeClaim converts the jobs and sequence keys of claimed rows. It changes none if it fails.
func (t table) decodeClaim(ctx context.Context, c *claim) error {
	if !c.encoding.needsDecoding {
		return nil
	}
	rows := make([]*claimedRow, len(c.rows))
	for i, r := range c.rows {
		decoded, job := *r, string(r.job)
		if err := t.decode(ctx, c.encoding, &job, &decoded.sequenceKey); err != nil {
			return err
		}
		decoded.job, rows[i] = []byte(job), &decoded
	}
	c.rows = rows
	return nil
}

// storable removes the characters that could make the database refuse an outcome, and with it the whole batch.
func (e encoding) storable(o outcome) outcome {
	if !e.isRestricted && !e.needsDecoding {
		return o
	}
	if !isASCII(o.sequenceKey) {
		o.sequenceKey, o.reason = "", differentKeysReason
	}
	o.reason = strings.Map(func(r rune) rune {
		if r >= utf8.RuneSelf {
			return '?'
		}
		return r
	}, o.reason)
	return o
}

func isASCII(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return r >= utf8.RuneSelf })
}
