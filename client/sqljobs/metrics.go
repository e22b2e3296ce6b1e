package sqljobs

import (
	"context"
	"database/sql"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// scrapeTimeout limits the query behind a scrape.
const scrapeTimeout = 5 * time.Second

var (
	rowsDesc = prometheus.NewDesc("carillon_outbox_rows",
		"Number of rows in the outbox, by state: pending, waiting, parked or ambiguous.", []string{"state"}, nil)
	lagDesc = prometheus.NewDesc("carillon_outbox_lag_seconds", "Age of the oldest pending row in seconds, or 0 if there is none.", nil, nil)
	upDesc  = prometheus.NewDesc("carillon_outbox_database_up", "Whether this scrape could read the outbox (1) or not (0).", nil, nil)
)

func newRelayedCounter() prometheus.Counter {
	return prometheus.NewCounter(prometheus.CounterOpts{
		Name: "carillon_outbox_relayed_total", Help: "Total number of rows that this relay has deleted because the server accepted them.",
	})
}

// Collectors returns the relay's Prometheus metrics. Each scrape reads the table, so the gauges stay true while the relay is stalled.
func (r *Relay) Collectors() []prometheus.Collector {
	return []prometheus.Collector{r.relayed, tableCollector{r.table}}
}

type tableCollector struct{ table table }

func (tableCollector) Describe(out chan<- *prometheus.Desc) {
	out <- rowsDesc
	out <- lagDesc
	out <- upDesc
}

func (c tableCollector) Collect(out chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), scrapeTimeout)
	defer cancel()
	counts, ages := map[State]int64{}, map[State]int64{}
	query := "SELECT state, COUNT(*), " + c.table.sql.Now + " - MIN(created_at) FROM carillon_outbox GROUP BY state"
	err := c.table.query(ctx, c.table.db, query, nil, func(rows *sql.Rows) error {
		var state State
		var count, age int64
		err := rows.Scan(&state, &count, &age)
		counts[state], ages[state] = count, age
		return err
	})
	if err != nil {
		out <- prometheus.MustNewConstMetric(upDesc, prometheus.GaugeValue, 0)
		return
	}
	out <- prometheus.MustNewConstMetric(upDesc, prometheus.GaugeValue, 1)
	out <- prometheus.MustNewConstMetric(lagDesc, prometheus.GaugeValue, float64(max(0, ages[Pending]))/1000)
	for _, state := range states {
		out <- prometheus.MustNewConstMetric(rowsDesc, prometheus.GaugeValue, float64(counts[state]), string(state))
	}
}
