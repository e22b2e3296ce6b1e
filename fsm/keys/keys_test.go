package keys

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const epochMS = 1_767_225_600_000

// TestSlot pins the hash that spreads jobs: a change would strand every job on disk.
func TestSlot(t *testing.T) {
	for _, c := range []struct {
		tenant, job string
		want        uint16
	}{
		{"default", "hello", 3726},
		{"default", "hello2", 1146},
		{"other", "hello", 2942},
		{"default", "{hello}-1", 3726},
		{"default", "a{hello}b{c}", 3726},
		{"default", "{}hello", 2497},
		{"default", "{hello", 3441},
		{"", "", 1896},
	} {
		if got := Slot(c.tenant, c.job); got != c.want {
			t.Errorf("Slot(%q, %q) = %d, want %d", c.tenant, c.job, got, c.want)
		}
	}
}

// TestExpiryBuckets: history is stored in few buckets, and none of them ends before the retention does.
func TestExpiryBuckets(t *testing.T) {
	live := map[uint32]bool{}
	for r := int64(bound.HourMS); r <= bound.MaxRetentionMS; r += bound.HourMS {
		b := ExpiryBucket(epochMS, r)
		live[b] = true
		if end := int64(b) * bound.HourMS; end < epochMS+r {
			t.Fatalf("retention of %d h ends %d ms early", r/bound.HourMS, epochMS+r-end)
		}
	}
	if len(live) > 64 {
		t.Fatalf("%d buckets", len(live))
	}
}

func TestMinuteBucketsAreFewAndNeverEndEarly(t *testing.T) {
	const nowMS = epochMS + 12_345
	live := map[uint32]bool{}
	for r := int64(bound.MinuteMS); r < bound.HourMS; r += 1000 {
		b := minuteBucket(nowMS, r)
		live[b] = true
		if late := int64(b-firstMinuteBucket)*bound.MinuteMS - (nowMS + r); late < 0 || late >= 10*bound.MinuteMS {
			t.Fatalf("a retention of %d ms ends %d ms late", r, late)
		}
	}
	if len(live) > 18 {
		t.Errorf("%d buckets", len(live))
	}
	if year7000 := int64(5030*365) * bound.DayMS; minuteBucket(year7000, bound.MinuteMS) != ExpiryBucket(year7000, bound.MinuteMS) {
		t.Error("a minute that does not fit in a bucket number did not fall back to its hour")
	}
}

func TestExecutionIDs(t *testing.T) {
	for _, s := range []string{"t~j~1~s~0", "t~j~18446744073709551615~t~-5~k", "a~b~7~b~9223372036854775807~x~y"} {
		id, err := ParseExecutionID(s)
		if err != nil || id.String() != s {
			t.Errorf("%q: %v, %v", s, id, err)
		}
	}
	for _, s := range []string{
		"", "t", "t~j~1~s", "t~j~01~s~1", "t~j~+1~s~1", "t~j~1~s~+1", "t~j~1~s~-0", "t~j~1~s~00", "t~j~1~v~1", "t~j~1~ss~1", "~j~1~s~1",
		"t~~1~s~1", "t~j~-1~s~1", "t~j~1~s~1~", "t~j~1~s~9223372036854775808", "t~j~18446744073709551616~s~1", "t\x00~j~1~s~1",
	} {
		if id, err := ParseExecutionID(s); !errors.Is(err, ErrExecutionID) {
			t.Errorf("%q is accepted as %v, %v", s, id, err)
		}
	}
}

func drawName(t *rapid.T, label string) string {
	return rapid.StringMatching(`[a-z.+-]{1,6}`).Draw(t, label)
}

func drawExecution(t *rapid.T) *storagev1.Execution {
	return &storagev1.Execution{
		Tenant: drawName(t, "tenant"), JobId: drawName(t, "job"), Incarnation: rapid.Uint64().Draw(t, "incarnation"),
		Kind:      storagev1.ExecutionKind(rapid.IntRange(1, 3).Draw(t, "kind")),
		NominalMs: rapid.Int64().Draw(t, "nominal"), Discriminator: rapid.StringMatching(`[a-z~]{0,4}[a-z]?`).Draw(t, "discriminator"),
		Template: &storagev1.Template{
			Queue: drawName(t, "queue"), Priority: rapid.Uint32Range(0, 9).Draw(t, "priority"),
			FairnessKey: rapid.StringMatching(`[a-z]{0,3}`).Draw(t, "fairness"),
		},
	}
}

// TestKeysRoundTrip: what is written into a key is read from it.
func TestKeysRoundTrip(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		e := drawExecution(t)
		id := IdentityOf(e)
		if got, err := ParseExecutionID(id.String()); err != nil || got != id {
			t.Fatalf("%v: %v, %v", id, got, err)
		}
		got, queue, fairness, priority, ok := ParseReady(Ready(e))
		if !ok || got != id || queue != e.Template.Queue || fairness != e.Template.FairnessKey || priority != e.Template.Priority {
			t.Fatalf("ready key of %v: %v %q %q %d", id, got, queue, fairness, priority)
		}
		for _, kind := range []byte{KindHeld, KindRetrying, KindDead} {
			if got, ok := ParseExecution(OfExecution(kind, &id), kind); !ok || got != id {
				t.Fatalf("%c key of %v: %v", kind, id, got)
			}
		}
		if ref, ok := ParseEnded(Ended(7, &id, KindChar(id.Kind))); !ok || ref.ID != id || ref.Bucket != 7 {
			t.Fatalf("ended key of %v: %+v", id, ref)
		}
		if ref, ok := ParseEnded(Late(7, &id, 9)); !ok || ref.Char != CharLate || ref.Fencing != 9 {
			t.Fatalf("late key of %v: %+v", id, ref)
		}
		if tk, ok := ParseTimer(ExecutionTimer(5, TimerRetry, &id)); !ok || tk.ID != id || tk.AtMS != 5 {
			t.Fatalf("timer key of %v: %+v", id, tk)
		}
	})
}

// TestReadyOrder: ready keys sort by queue, then by urgency, tenant, fairness key and nominal time.
func TestReadyOrder(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		a, b := drawExecution(t), drawExecution(t)
		want := slices.Compare(order(a), order(b))
		got := bytes.Compare(Ready(a), Ready(b))
		if want != 0 && got != want {
			t.Fatalf("%v and %v: %d, want %d", a, b, got, want)
		}
	})
}

// order is what must decide, as strings that sort.
func order(e *storagev1.Execution) []string {
	return []string{
		e.Template.Queue, string(rune('9' - e.Template.Priority)), e.Tenant, e.Template.FairnessKey, string(AppendTime(nil, e.NominalMs)),
	}
}

// TestPrefixesAreTerminated: no prefix of a tenant or job matches another one's rows (case L5).
func TestPrefixesAreTerminated(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		a, b := drawExecution(t), drawExecution(t)
		id := IdentityOf(b)
		for _, key := range [][]byte{Job(b.Tenant, b.JobId), OfExecution(KindJob, &id)} {
			if bytes.HasPrefix(key, TenantPrefix(KindJob, a.Tenant)) && a.Tenant != b.Tenant {
				t.Fatalf("tenant %q matches %q", a.Tenant, b.Tenant)
			}
			if bytes.HasPrefix(key, Job(a.Tenant, a.JobId)) && (a.Tenant != b.Tenant || a.JobId != b.JobId) {
				t.Fatalf("job %q %q matches %q %q", a.Tenant, a.JobId, b.Tenant, b.JobId)
			}
		}
	})
}
