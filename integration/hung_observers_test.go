package integration

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// hungServer accepts connections, and neither reads nor writes.
type hungServer struct {
	addr     string
	isCalled atomic.Bool
}

func startHungServer(t *testing.T) *hungServer {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	h, done := &hungServer{addr: l.Addr().String()}, make(chan struct{})
	go func() {
		defer close(done)
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			defer conn.Close()
			h.isCalled.Store(true)
		}
	}()
	t.Cleanup(func() {
		l.Close()
		<-done
	})
	return h
}

func TestANodeWorksAndStopsWhileItsTraceCollectorAndNotificationServersHang(t *testing.T) {
	parallel(t)
	collector, chat, mail := startHungServer(t), startHungServer(t), startHungServer(t)
	config := filepath.Join(t.TempDir(), "carillon.yaml")
	err := os.WriteFile(config, fmt.Appendf(nil, `
shutdown-timeout: 6s
notifications:
  - {name: chat, slack-url: "http://%s/hook"}
  - {name: mail, smtp-addr: "%s", mail-to: ops@example.com, mail-from: carillon@example.com}
`, chat.addr, mail.addr), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	s := &server{t: t, dir: t.TempDir(), args: []string{"--shards", "1", "--config", config}, addr: freeAddr(t), http: newHTTPClient()}
	s.env = []string{"OTEL_EXPORTER_OTLP_ENDPOINT=http://" + collector.addr, "OTEL_BSP_SCHEDULE_DELAY=1", "OTEL_BSP_MAX_QUEUE_SIZE=4"}
	t.Cleanup(s.kill)
	s.start()
	jobs := 0
	failAJob := func() {
		jobs++
		s.create(&carillonv1.JobSpec{Id: fmt.Sprint("job-", jobs), Queue: "q", Schedule: in(0), Retry: &carillonv1.RetryPolicy{MaxAttempts: 1}})
		s.complete(failed(s.claimOne("w", "q"), "w", "broken"), carillonv1.ExecutionState_EXECUTION_STATE_DEAD)
	}
	await(t, "all three are being waited for", func() bool {
		failAJob()
		return collector.isCalled.Load() && chat.isCalled.Load() && mail.isCalled.Load()
	})
	for range 20 {
		failAJob()
	}
	s.stopCleanly()
}
