package etcdplane

import (
	"testing"

	"github.com/carillon-scheduler/carillon/control"
)

func TestRecordsChangeOnlyAtTheirRevision(t *testing.T) {
	t.Parallel()
	for _, plane := range []control.RecordPlane{control.NewMemory().Plane(), openEtcd(t, startServer(t, ServerConfig{Dir: t.TempDir()}))} {
		put := func(key, value string, revision int64) (int64, error) {
			return plane.PutRecord(t.Context(), control.Record{Key: key, Value: []byte(value), Revision: revision})
		}
		first, err := put("a/2", "old", 0)
		must(t, err)
		_, err = put("a/2", "again", 0)
		wantError(t, err, control.ErrRecordChanged)
		second, err := put("a/2", "new", first)
		must(t, err)
		for _, key := range []string{"a/1", "b"} {
			_, err = put(key, key, 0)
			must(t, err)
		}
		records, err := plane.ListRecords(t.Context(), "a/")
		must(t, err)
		equal(t, len(records), 2)
		equal(t, records[0].Key+" "+string(records[1].Value), "a/1 new")
		equal(t, records[1].Revision, second)

		_, err = plane.PutRecord(t.Context(), control.Record{Key: "a/2", Revision: first})
		wantError(t, err, control.ErrRecordChanged)
		_, err = plane.PutRecord(t.Context(), control.Record{Key: "a/2", Revision: second})
		must(t, err)
		deleted, err := plane.GetRecord(t.Context(), "a/2")
		must(t, err)
		equal(t, deleted.Revision, 0)
	}
}
