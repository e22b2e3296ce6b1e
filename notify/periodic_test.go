package notify

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
)

func TestAPanicInAPeriodicDeliveryIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		called := make(chan struct{})
		stop := runPeriodically(t.Context(), slog.New(slog.DiscardHandler), func(context.Context) error {
			called <- struct{}{}
			panic("broken")
		})
		defer stop()
		<-called
		<-called
	})
}
