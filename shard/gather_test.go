package shard

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

var errDown = errors.New("the shard is down")

func TestGatherBoundsItsCallsAndKeepsTheirOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var started atomic.Int32
		gates := []chan int{make(chan int), make(chan int), make(chan int), make(chan int)}
		go func() {
			for finished, i := range []int{1, 2, 3, 0} {
				synctest.Wait()
				if got, want := int(started.Load()), min(finished+2, 4); got != want {
					t.Errorf("%d calls have started after %d finished, want %d", got, finished, want)
				}
				gates[i] <- 10 * i
			}
		}()
		got, err := Gather(t.Context(), gates, 2, func(_ context.Context, gate chan int) (int, error) {
			started.Add(1)
			return <-gate, nil
		})
		if err != nil || !slices.Equal(got, []int{0, 10, 20, 30}) {
			t.Errorf("got %v, %v", got, err)
		}
	})
}

func TestAnErrorOrPanicCancelsTheOtherCallsAndReachesTheCaller(t *testing.T) {
	for _, panics := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			var err error
			var cancelled atomic.Int32
			defer func() {
				p := recover()
				if errors.Is(err, errDown) == panics || strings.Contains(fmt.Sprint(p), "gather_test.go") != panics || cancelled.Load() != 2 {
					t.Errorf("error %v, panic %v, %d calls cancelled", err, p, cancelled.Load())
				}
			}()
			err = Each(t.Context(), []uint32{1, 2, 3, 4, 5}, 3, func(ctx context.Context, id uint32) error {
				if id != 2 {
					<-ctx.Done()
					cancelled.Add(1)
					return ctx.Err()
				}
				if synctest.Wait(); panics {
					panic("bug")
				}
				return errDown
			})
		})
	}
}

func failSecond(ctx context.Context, id int) (int, error) {
	if id == 2 {
		return 0, errDown
	}
	return id, ctx.Err()
}

func TestGatherPartialContinuesAfterAnError(t *testing.T) {
	for limit := range 4 {
		got, errs := GatherPartial(t.Context(), []int{1, 2, 3}, limit, failSecond)
		if !slices.Equal(got, []int{1, 0, 3}) || !slices.Equal(errs, []error{nil, errDown, nil}) {
			t.Errorf("limit %d: got %v, %v", limit, got, errs)
		}
	}
}

func TestFoldAddsEveryResultOrFails(t *testing.T) {
	sum := 0
	add := func(n int) { sum += n }
	if err := Fold(t.Context(), slices.Repeat([]int{3}, 100), Concurrency, failSecond, add); err != nil || sum != 300 {
		t.Errorf("got %d, %v", sum, err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := Fold(ctx, []int{2, 2}, Concurrency, failSecond, add); !errors.Is(err, context.Canceled) {
		t.Errorf("a cancelled call gives %v", err)
	}
}

func TestAMergedPageEndsWhereTheFirstShardStopped(t *testing.T) {
	key := func(item byte) []byte { return []byte{item} }
	for _, c := range []struct {
		pages string
		limit int
		want  string
	}{
		{"ac be", 4, "abce>"},
		{"ac be", 3, "abc>e"},
		{"ac>d be", 9, "abc>d"},
		{"bd>f a>d", 9, "ab>d"},
		{">a bc", 9, ">a"},
	} {
		var pages []Page[byte]
		for text := range strings.FieldsSeq(c.pages) {
			items, next, _ := strings.Cut(text, ">")
			pages = append(pages, Page[byte]{[]byte(items), append([]byte(nil), next...)})
		}
		if got := Merge(key, pages...).Cut(key, c.limit); string(got.Items)+">"+string(got.Next) != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
