package replica

import "testing"

func TestAStallIsReportedForAsLongAsItLasted(t *testing.T) {
	var s stallDetector
	nowMS := int64(0)
	for _, step := range []struct {
		what string
		// The loop runs until awakeMS, and next samples the clock at atMS.
		awakeMS, atMS, stalledMS, resumedMS int64
	}{
		{"the first look", 0, 5000, 0, 0},
		{"not quite one", 6000, 6999, 0, 0},
		{"a long one", 10_000, 110_000, 100_000, 110_000},
		{"a short one soon after it", 120_000, 121_000, 1000, 121_000},
		{"the short one's last moment", 121_999, 121_999, 0, 121_000},
		{"it has not the long one's time", 122_000, 122_000, 0, 110_000},
		{"the long one's last moment", 209_999, 209_999, 0, 110_000},
		{"both are over", 210_000, 210_000, 0, 0},
	} {
		for nowMS < step.awakeMS {
			nowMS = min(nowMS+awakeEvery.Milliseconds(), step.awakeMS)
			s.sample(nowMS)
		}
		nowMS = step.atMS
		if stalledMS := s.sample(nowMS); stalledMS != step.stalledMS || s.resumedMS() != step.resumedMS {
			t.Errorf("%s: stood for %d ms, resumed at %d", step.what, stalledMS, s.resumedMS())
		}
	}
}
