package crontab

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/notify"
)

// undeliveredPrefix begins the id of a job that stands for a notification which did not arrive. The handler fails such a job with its
// payload as the error, so the console, the metrics and the alerts show a dead letter.
const undeliveredPrefix = "undelivered-notification-"

// isUndelivered recognizes those jobs. The id of a line has a colon after its source.
func isUndelivered(job string) bool {
	return strings.HasPrefix(job, undeliveredPrefix) && !strings.Contains(job, ":")
}

// recordUndelivered creates the job for a message, unless another host has.
func recordUndelivered(ctx context.Context, api *client.Client, s source, m *notify.Message, cause error) error {
	_, err := api.Create(ctx, client.Job{
		ID: undeliveredPrefix + shortHash(s.name+"\x00"+m.ID), Tenant: s.tenant, Queue: s.queue,
		Payload: fmt.Appendf(nil, "a notification could not be delivered: %.1000s\nIt may still arrive later. Purge this dead letter when you have read it.\n\n%.2000s",
			cause.Error(), m.Text()),
	})
	if errors.Is(err, client.ErrAlreadyExists) {
		return nil
	}
	return err
}
