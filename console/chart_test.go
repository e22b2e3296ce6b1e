package console

import (
	"math"
	"slices"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/cron"
)

func berlinChart(t *testing.T, step time.Duration, all ...series) chart {
	t.Helper()
	zone, err := cron.LoadZone("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	return chart{Start: time.Date(2027, 3, 27, 23, 0, 0, 0, time.UTC), Step: step, Zone: zone, Series: all}
}

func TestALineHasGapsWhereNothingWasMeasured(t *testing.T) {
	d := berlinChart(t, time.Minute, series{Name: "Median", Values: []float64{0, 4, math.NaN(), 2}}).Draw()
	if want := "M0.5 100.0L0.5 100.0 1.5 0.0M3.5 50.0L3.5 50.0"; d.Shapes[0].Line != want {
		t.Errorf("the line is %q, want %q", d.Shapes[0].Line, want)
	}
	if want := "M3.5 50.0h0"; d.Shapes[0].Dots != want {
		t.Errorf("the dots are %q, want %q", d.Shapes[0].Dots, want)
	}
	if want := []string{"Sun 28 Mar 00:01\nMedian: 4", "Sun 28 Mar 00:02"}; !slices.Equal(d.Tooltips[1:3], want) {
		t.Errorf("the tooltips are %q", d.Tooltips)
	}
}

func TestBarsAreStackedWithinTheAxis(t *testing.T) {
	c := berlinChart(t, time.Minute, series{Values: []float64{30}}, series{Values: []float64{45}})
	c.IsBars = true
	if d := c.Draw(); d.YLabels[2].Text != "80" || d.Shapes[1].Area != "M0.1 62.5h.8v-56.2h-.8Z" {
		t.Errorf("the drawing is %+v", d)
	}
}

func TestTimeLabelsFollowTheVisitorsClockAcrossDaylightSavingTime(t *testing.T) {
	got := berlinChart(t, time.Hour, series{Values: make([]float64, 4)}).Draw().XLabels
	if want := []axisLabel{{"0.00%", "Sun 28"}, {"25.00%", "01:00"}, {"50.00%", "03:00"}, {"75.00%", "04:00"}}; !slices.Equal(got, want) {
		t.Errorf("the labels are %v, want %v", got, want)
	}
}
