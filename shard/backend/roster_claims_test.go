package backend

import "testing"

func TestAQueueIsForgottenWhenItsLastClaimEnds(t *testing.T) {
	var claims ClaimsWaiting
	claims.Add([]string{"p", "q"}, 1)
	claims.Add([]string{"p", "q"}, -1)
	if len(claims.byQueue) != 0 {
		t.Errorf("still counted: %v", claims.byQueue)
	}
}
