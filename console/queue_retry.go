package console

import (
	"net/http"
	"strconv"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/console/internal/jobform"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// retryForm is the data of the page "queue-retry".
type retryForm struct {
	Name, Version string
	Inputs        []jobform.Input
	Problem       *problem
}

func queueRetryPage(r *request) error {
	name := r.value("name")
	if !r.can(access.Operate, access.All, name) {
		return connect.NewError(connect.CodePermissionDenied, "changing a queue's retry policy needs the operator role for all of its jobs")
	}
	res, err := call(r, r.api.Queues.GetQueue, &v1.GetQueueRequest{Name: name})
	if err != nil && connect.CodeOf(err) != connect.CodeNotFound {
		return err
	}
	q := res.GetQueue()
	return r.render("queue-retry", "Retry policy of "+name, retryForm{
		Name: name, Version: strconv.FormatUint(q.GetVersion(), 10), Inputs: jobform.OpenRetry(q.GetRetry()).RetryInputs(),
	})
}

func saveQueueRetry(r *request) error {
	store, form := queueStore(r), jobform.Read(r.form)
	view := retryForm{Name: r.value("name"), Version: r.value("version")}
	err := badInput("nothing was saved")
	if policy, ok := form.Retry(); ok {
		if err = store.save(r, &v1.Queue{Retry: policy}, "retry"); err == nil {
			return r.done(store.address(r), "The retry policy is saved.")
		}
	}
	if view.Problem = problemOf(err); view.Problem.Status != http.StatusBadRequest {
		return err
	}
	for path, description := range view.Problem.Fields {
		if form.RejectPath(strings.TrimPrefix(path, "queue."), description) {
			view.Problem.Message = "Nothing was saved."
		}
	}
	view.Inputs = form.RetryInputs()
	return r.renderStatus(http.StatusBadRequest, "queue-retry", "Retry policy of "+view.Name, view)
}
