package errorinfo

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"runtime"
	"strings"
	"testing"
)

func TestTheTypeIsThatOfTheFirstErrorThatIsNotAWrapper(t *testing.T) {
	dial := &net.OpError{Op: "dial", Err: &fs.PathError{Err: fs.ErrNotExist}}
	for want, err := range map[string]error{
		"*net.OpError":        Unstarted(fmt.Errorf("%w: send: %w", errors.ErrUnsupported, dial)),
		"*errors.errorString": fmt.Errorf("no cause"),
		"exit status 3":       fmt.Errorf("stopped: %w", WithType(dial, "exit status 3")),
	} {
		if name, location := Describe(err); name != want || location != "" {
			t.Errorf("%v is described as %q at %q, want %q", err, name, location, want)
		}
	}
}

func TestAPanicIsLocatedInTheApplication(t *testing.T) {
	var line int
	for want, f := range map[string]func(){
		"runtime.boundsError": func() {
			_, _, line, _ = runtime.Caller(0)
			_ = []int{}[line]
		},
		"panic": func() {
			_, _, line, _ = runtime.Caller(0)
			_ = strings.Repeat("x", -line)
		},
	} {
		var err error
		func() {
			defer func() { err = OfPanic(errors.New("panic"), recover()) }()
			f()
		}()
		name, location := Describe(err)
		if name != want || !strings.HasSuffix(location, fmt.Sprint("internal/api/errorinfo/errorinfo_test.go:", line+1)) {
			t.Errorf("the panic is described as %q at %q, want %q in line %d", name, location, want, line+1)
		}
	}
}

func TestFilesAreNamedRelativeToTheApplication(t *testing.T) {
	for _, c := range []struct {
		function, path, want string
		isOwn                bool
	}{
		{"shop/mail.(*Sender).Send[...]", "/build/mail/send.go", "mail/send.go", true},
		{"shop.Run.func1", "/build/run.go", "run.go", true},
		{"main.handle", "shop/cmd/worker/main.go", "cmd/worker/main.go", true},
		{"main.handle", "/build/cmd/worker/main.go", "main.go", true},
		{"example.com/yaml%2ev3.parse", "/mod/example.com/yaml.v3@v3.0.1/decode.go", "example.com/yaml.v3/decode.go", false},
		{"net/http.(*Client).do", "/go/src/net/http/client.go", "", false},
		{module + "client.Mux.func1", "/mod/client/handle.go", "", false},
	} {
		if file, isOwn := sourceFile(runtime.Frame{Function: c.function, File: c.path}, "shop"); file != c.want || isOwn != c.isOwn {
			t.Errorf("%s is in %q (own: %t), want %q (%t)", c.function, file, isOwn, c.want, c.isOwn)
		}
	}
}
