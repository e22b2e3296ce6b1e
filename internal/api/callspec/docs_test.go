package callspec

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestTheSecurityGuideHasTheRoleAndAuditCategoryOfEveryCall(t *testing.T) {
	roles := map[v1.CallFacts_Permission]string{
		v1.CallFacts_PERMISSION_NONE: "Any", v1.CallFacts_PERMISSION_READ: "`viewer`", v1.CallFacts_PERMISSION_WRITE: "`producer`",
		v1.CallFacts_PERMISSION_WORK: "`worker`", v1.CallFacts_PERMISSION_OPERATE: "`operator`", v1.CallFacts_PERMISSION_ADMINISTER: "`admin`",
	}
	methods := Methods()
	slices.SortFunc(methods, func(a, b protoreflect.MethodDescriptor) int {
		x, y := must(Of(a)), must(Of(b))
		return cmp.Or(cmp.Compare(x.Permission, y.Permission), cmp.Compare(x.Audit, y.Audit), cmp.Compare(a.Name(), b.Name()))
	})
	table, lastRow := "| Role | Audit category | Calls |\n| --- | --- | ---", ""
	for _, method := range methods {
		call, category := must(Of(method)), "None"
		if call.Audit != 0 {
			category = "`" + strings.ToLower(strings.TrimPrefix(call.Audit.String(), "AUDIT_")) + "`"
		}
		separator := ", "
		if row := fmt.Sprintf(" |\n| %s | %s | ", roles[call.Permission], category); row != lastRow {
			separator, lastRow = row, row
		}
		table += separator + string(method.Name())
	}
	if table += " |\n\n"; !strings.Contains(string(must(os.ReadFile("../../../docs/security.md"))), table) {
		t.Errorf("docs/security.md should have this table:\n%s", table)
	}
}
