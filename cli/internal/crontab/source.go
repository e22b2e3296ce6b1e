package crontab

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/internal/text/jobtitle"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// ownerLabel marks the jobs of a source. It differs from the label of convert, so that neither command prunes the other's jobs.
const ownerLabel = "carillon/cron"

// lineLabel holds the first of the convert.Entry.Keys of a job's line, by which the line is recognized when its id changes.
const lineLabel = "carillon/line"

// source names the jobs and queues of one crontab, which several hosts may share.
type source struct {
	name, tenant string
	// queue is shared by the hosts. hostQueue is for this host's @reboot lines.
	queue, hostQueue string
	// start ends the ids of the @reboot lines, which are new jobs for each process.
	start string
}

var notInHostName = regexp.MustCompile(`[^A-Za-z0-9_-].*`)

// newSource returns the source of --source. A cluster has no safe default: with a name for each host, every host would run every
// line, and with one name for all, different files would remove each other's jobs.
func newSource(c *cli.Context, tenant string) (source, error) {
	host, err := os.Hostname()
	if err != nil {
		return source{}, fmt.Errorf("get the host's name: %w", err)
	}
	path, err := filepath.Abs(c.Args().First())
	if err != nil {
		return source{}, err
	}
	s := source{name: "local", tenant: tenant, start: strconv.FormatInt(time.Now().UnixMicro(), 36)}
	switch {
	case c.IsSet("source"):
		s.name = c.String("source")
	case isRemote(c) && !c.Bool("check"):
		former := fmt.Sprintf("%.31s-%s", notInHostName.ReplaceAllString(host, ""), shortHash(host+"\x00"+path))
		return source{}, exit.Usagef(c, "--source NAME is required with --addr or --context: hosts with the same name share the lines, "+
			"and hosts with different names each run all of them. To keep the jobs that version 0.5.0 or earlier created for this host "+
			"and file, use --source %s", former)
	}
	if s.queue = jobtitle.CronQueuePrefix + s.name; tenant != connection.DefaultTenant {
		s.queue += "@" + tenant // all tenants share the queues
	}
	if s.hostQueue = s.queue; isRemote(c) {
		s.hostQueue += ":" + shortHash(host)
	}
	return s, nil
}

func shortHash(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:4])
}

func (s source) listRequest() *carillonv1.ListJobsRequest {
	return &carillonv1.ListJobsRequest{Tenant: s.tenant, Label: []string{ownerLabel + "=" + s.name}, PageSize: 1000}
}

// owns reports whether a job was made from a line with a schedule in this source's file. The label alone is not enough, because a copy
// of the job has it too.
func (s source) owns(job *carillonv1.Job) bool {
	return job.GetLabels()[ownerLabel] == s.name && strings.HasPrefix(job.GetId(), s.name+":")
}
