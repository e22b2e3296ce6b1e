package console

import (
	"cmp"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// auditList is the data of the page "audit".
type auditList struct {
	listing
	Records []*v1.AuditRecord
}

// Outcome turns the outcome of a record, which is "ok", "unknown" or an error code, into words.
func (*auditList) Outcome(outcome string) badge {
	switch outcome {
	case "ok":
		return badge{Label: "OK", Tone: "good"}
	case "unknown":
		return badge{Label: "Unknown", Tone: "warn"}
	}
	return badge{Label: strings.TrimSuffix(sentence(strings.ReplaceAll(outcome, "_", " ")), "."), Tone: "bad"}
}

func auditPage(r *request) error {
	var list auditList
	err := list.read(r)
	return list.render(r, "audit", "Audit log", &list, err)
}

func (l *auditList) read(r *request) (err error) {
	req := &v1.ListAuditRecordsRequest{
		Actor:  l.filter(r, listFilter{Name: "actor", Label: "Who", Placeholder: "token:ci or oidc:*"}),
		Target: l.filter(r, listFilter{Name: "target", Label: "Target", Placeholder: "queue/mail or job/*"}),
	}
	categories := enumOptions("Any", req.Category)
	req.Category, err = enumFilter[v1.AuditCategory](l.filter(r, listFilter{Name: "category", Label: "Category", Options: categories}), "category")
	instant := func(name, label string) *timestamppb.Timestamp {
		t, timeErr := pastTimeFilter(r, l.filter(r, listFilter{Name: name, Label: label, Placeholder: "a time, or 2h ago"}))
		if err = cmp.Or(err, timeErr); t != nil {
			l.pinned = append(l.pinned, name, formatCutoff(t))
		}
		return t
	}
	if req.Since, req.Until = instant("since", "From"), instant("until", "Before"); err != nil {
		return err
	}
	l.Records, err = fillPage(r, &l.listing, func(token string, size int32) ([]*v1.AuditRecord, string, error) {
		req.PageToken, req.PageSize = token, size
		res, err := call(r, r.api.Audit.ListAuditRecords, req)
		return res.GetRecords(), res.GetNextPageToken(), err
	})
	return err
}
