package node

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/node/internal/web"
)

// certificateCheckEvery is how often the alarm about the API's certificate is updated.
const certificateCheckEvery = time.Second

// apiTLS holds the certificates that callers see.
type apiTLS struct {
	// certificates is nil if the node serves only plain HTTP.
	certificates *web.Certificates
}

func (t apiTLS) enabled() bool { return t.certificates != nil }

// loadTLS reads the certificates for callers, if any are configured.
func (n *Node) loadTLS() (err error) {
	if s := n.cfg.Security; s.TLSCertFile != "" {
		n.tls.certificates, err = web.LoadCertificates(web.CertificateFiles{Cert: s.TLSCertFile, Key: s.TLSKeyFile, ClientCA: s.TLSClientCAFile}, n.logger)
	}
	return err
}

// observe adds the certificate's metric and alarm to c.
func (t apiTLS) observe(c *core) {
	if !t.enabled() {
		return
	}
	c.addMetrics(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "carillon_tls_certificate_expiry_timestamp_seconds", Help: "When the certificate that callers see expires, in Unix time.",
	}, func() float64 { return float64(t.certificates.Leaf().NotAfter.Unix()) }))
	c.addLoop("certificate alarm", func(ctx context.Context) error {
		for running := true; running; running = loop.NextTick(ctx, certificateCheckEvery) {
			problem := t.certificates.Problem(time.Now())
			c.alarms.Set("tls-certificate", problem != "", problem)
		}
		return nil
	})
}
