//go:build databases

package sqljobs_test

import (
	"database/sql"
	"path"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/client/sqljobs"
	"github.com/carillon-scheduler/carillon/internal/base/dburl"
)

func (f *fixture) connect(url string) *sql.DB {
	f.Helper()
	db, _, err := dburl.Open(url)
	f.must(err)
	f.Cleanup(func() { db.Close() })
	return db
}

func TestARelayReconnectsUntilTheDatabaseIsWritable(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		admin := f.db
		admin.SetMaxOpenConns(1)
		// PostgreSQL's sessions keep this setting after it is reverted, like those that are connected to a standby.
		setReadOnly := func(value string) {
			if f.dialect == sqljobs.MySQL {
				f.exec("SET GLOBAL super_read_only = %s, GLOBAL read_only = %[1]s", value)
			} else {
				f.exec("ALTER DATABASE %s SET default_transaction_read_only = %s", path.Base(f.url), value)
			}
		}
		defer setReadOnly("off")
		for _, when := range []string{"at the start", "later"} {
			warnings := f.log.count("is read-only")
			if setReadOnly("on"); when == "at the start" {
				f.db = f.connect(f.url)
				f.relay()
				f.db = admin
			} else if f.dialect == sqljobs.PostgreSQL {
				f.exec("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()")
			}
			f.await("the idle relay reports the cause", func() bool { return f.log.count("is read-only") > warnings })
			setReadOnly("off")
			f.enqueue(named(when))
			f.awaitEmpty()
		}
		f.expectJobs("at the start", "later")
	})
}

func TestTheURLsOfFrameworksReachTheOutbox(t *testing.T) {
	urls := map[sqljobs.Dialect][]string{
		sqljobs.PostgreSQL: {
			"postgresql+psycopg2:*?keepalives=1&keepalives_idle=30&keepalives_interval=5&keepalives_count=3&tcp_user_timeout=1000",
			"postgres:*?gssencmode=disable&sslcompression=0&requiressl=0&ssl_min_protocol_version=TLSv1.2&client_encoding=auto&sslcrl=",
			"postgres:*?host=localhost&hostaddr=127.0.0.1&fallback_application_name=shop&load_balance_hosts=random&target_session_attrs=primary",
			"postgresql+asyncpg:*?ssl=disable&prepared_statement_cache_size=0&options=-c+search_path%3Dpublic",
			"postgresql:*?schema=public&connection_limit=5&pool_timeout=2&pgbouncer=true", "postgis:*?conn_max_age=600&currentSchema=public",
		},
		sqljobs.MySQL: {
			"mysql+pymysql:*?charset=latin1&connect_timeout=30&read_timeout=5", "mysql:*?ssl-mode=REQUIRED",
			"mysql:*?connection_limit=5&sslaccept=accept_invalid_certs", "mysql:*?tls=skip-verify&timeout=30s",
		},
	}
	onEachDatabase(t, func(f *fixture) {
		f.insert("Zoë 🔔")
		_, address, _ := strings.Cut(f.url, ":")
		for _, url := range urls[f.dialect] {
			var job string
			if err := f.connect(strings.Replace(url, "*", address, 1)).QueryRow("SELECT job FROM carillon_outbox").Scan(&job); job != "Zoë 🔔" {
				f.Errorf("%s: read %q: %v", url, job, err)
			}
		}
	})
}

func TestMySQLsCertificateIsVerifiedAsTheURLRequires(t *testing.T) {
	onDatabases(t, []sqljobs.Dialect{sqljobs.MySQL}, func(f *fixture) {
		var dir string
		f.must(f.db.QueryRow("SELECT @@datadir").Scan(&dir))
		ca := "&ssl-ca=" + dir + "ca.pem"
		for query, isAccepted := range map[string]bool{
			"ssl-mode=VERIFY_CA" + ca: true, "ssl-mode=VERIFY_CA": false, "ssl-mode=VERIFY_IDENTITY" + ca: false, "sslaccept=strict": false,
		} {
			if err := f.connect(f.url + "?" + query).Ping(); (err == nil) != isAccepted {
				f.Errorf("%s: %v", query, err)
			}
		}
	})
}

func TestTextArrivesUnchangedFromDatabasesInOtherEncodings(t *testing.T) {
	for _, c := range []struct{ database, producer, relay, text string }{
		{"LATIN1", "UTF8", "", "Zoë"}, {"LATIN1", "UTF8", "UTF8", "Zoë Ã«"}, {"LATIN1", "", "", "Zoë 🔔"},
		{"WIN1252", "UTF8", "", "5 €"}, {"EUC_JP", "UTF8", "", "足"}, {"SQL_ASCII", "UTF8", "", "Zoë"},
	} {
		onDatabases(t, []sqljobs.Dialect{sqljobs.PostgreSQL}, func(f *fixture) {
			f.exec("CREATE DATABASE %s_encoded ENCODING '%s' TEMPLATE template0", path.Base(f.url), c.database)
			url := f.url + "_encoded?client_encoding="
			f.db = f.connect(url + c.producer)
			f.must(f.jobs.CreateTables(f.Context(), f.db))
			job := named(c.text)
			job.SequenceKey = c.text
			f.enqueue(job, job)
			// These rows fail with characters that the database cannot store or convert.
			f.insert(`{"queue":"\ud83d\udd14 ` + c.text + `"}`)
			f.insert(`{"sequenceKey":"\ud83d\udd14"}`)
			f.exec(`INSERT INTO carillon_outbox (job) VALUES (E'\x8f\xa1\xa1')`)

			f.db = f.connect(url + c.relay)
			var err error
			f.outbox, err = f.jobs.Outbox(f.Context(), f.db)
			f.must(err)
			f.relay()
			if listed := f.awaitRows(3, sqljobs.Parked)[0].Job; !strings.Contains(listed, c.text) {
				f.Errorf("%+v: listed %q", c, listed)
			}
			f.expectJobs(c.text, c.text)
		})
	}
}

func TestARelayCommitsItsKeysDurablyEvenIfTheDatabaseDoesNotByDefault(t *testing.T) {
	onDatabases(t, []sqljobs.Dialect{sqljobs.PostgreSQL}, func(f *fixture) {
		f.exec("ALTER DATABASE %s SET synchronous_commit = off", path.Base(f.url))
		f.exec("ALTER TABLE carillon_outbox ADD CHECK (claim IS NULL OR current_setting('synchronous_commit') = 'on')")
		f.db = f.connect(f.url)
		f.enqueue(named("durable"))
		f.relay()
		f.awaitEmpty()
		f.expectJobs("durable")
	})
}
