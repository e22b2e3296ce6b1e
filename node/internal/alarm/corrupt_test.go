package alarm

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

func TestTheCorruptRowAlarmEndsWhenReadsStopFailing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		board := NewBoard(slog.New(slog.NewTextHandler(&log, nil)), func() int64 { return 1 })
		rows := NewCorruptRows(board)
		runFor := func(d time.Duration) []backend.Alarm {
			ctx, cancel := context.WithTimeout(t.Context(), d)
			defer cancel()
			if err := rows.Run(ctx); err != nil {
				t.Fatal(err)
			}
			return board.List()
		}
		rows.Observe(1, errors.New("no quorum"))
		for range 2 {
			rows.Observe(7, keys.CorruptRow{Key: []byte("the-key")})
			if raised := runFor(corruptRowLifetime - time.Second); len(raised) != 1 || !strings.Contains(raised[0].Message, "in shard 7;") {
				t.Errorf("the alarms are %v", raised)
			}
		}
		if raised := runFor(2 * time.Minute); len(raised) != 0 || strings.Count(log.String(), "the-key") != 1 {
			t.Errorf("the alarms are %v, and the log is:\n%s", raised, &log)
		}
	})
}
