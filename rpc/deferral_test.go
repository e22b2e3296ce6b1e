package rpc

import (
	"fmt"
	"strings"
	"testing"
	"time"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (s *scene) deferTimers() {
	for _, sh := range s.b.shards {
		sh.apply(s.b.now, &storagev1.Command{Advance: &storagev1.Advance{Defers: true}})
	}
}

func TestDeferredJobsCountAsReady(t *testing.T) {
	const shards = 16
	s := newScene(t, shards)
	s.fillQueue("q", "{a}due", maxReadyCounted, 0)
	s.fillQueue("q", "{a}later", 5, time.Hour)
	s.deferTimers()
	s.b.now++
	s.expectCounts("q", false, "1000 0 0 0")
	s.fillQueue("q", "{a}more", 1, 0)
	s.b.now++
	s.expectCounts("q", false, "1000+ 0 0 0")
	s.expectCounts("q", true, "1001 0 0 0")
}

func TestADeferredJobIsExplainedAsPartOfABacklog(t *testing.T) {
	s := newScene(t, 1)
	s.create(&carillonv1.JobSpec{Id: "once"})
	s.deferTimers()
	s.b.now += 10_000
	if found := s.explain("once"); !strings.Contains(fmt.Sprint(found), "is deferred") {
		t.Error(found)
	}
}
