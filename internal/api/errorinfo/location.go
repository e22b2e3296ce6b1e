package errorinfo

import (
	"cmp"
	"fmt"
	"net/url"
	"path"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
)

// mainModule returns the path of the application's module, or "" if the binary does not record it.
var mainModule = sync.OnceValue(func() string {
	if info, ok := debug.ReadBuildInfo(); ok {
		return info.Main.Path
	}
	return ""
})

// panicLocation returns the innermost frame of the application below a panic. If there is none, it returns that of a dependency.
func panicLocation() string {
	var callers [128]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(0, callers[:])])
	inDependency, isBelowPanic := "", false
	for more := true; more; {
		var frame runtime.Frame
		frame, more = frames.Next()
		if !isBelowPanic {
			isBelowPanic = frame.Function == "runtime.gopanic"
			continue
		}
		file, isOwn := sourceFile(frame, mainModule())
		if file == "" {
			continue
		}
		location := fmt.Sprintf("%s:%d", file, frame.Line)
		if isOwn {
			return location
		}
		inDependency = cmp.Or(inDependency, location)
	}
	return inDependency
}

// sourceFile names a frame's file by its package, because its path depends on where the binary was built. The application's own files
// are relative to its module. It returns "" for the standard library and the SDK.
func sourceFile(frame runtime.Frame, application string) (file string, isOwn bool) {
	pkg, name := packageOf(frame.Function), path.Base(frame.File)
	if isSDK(pkg) && !strings.HasSuffix(name, "_test.go") {
		return "", false
	}
	if pkg == "main" {
		if relative, ok := strings.CutPrefix(frame.File, application+"/"); ok && application != "" { // built with -trimpath
			return relative, true
		}
		return name, true
	}
	file = strings.TrimSuffix(pkg, "_test") + "/" + name
	if relative, ok := strings.CutPrefix(file, application+"/"); ok {
		return relative, true
	}
	if host, _, _ := strings.Cut(pkg, "/"); !strings.Contains(host, ".") {
		return "", false
	}
	return file, false
}

// packageOf returns the import path in a function's name, whose last element has its dots escaped.
func packageOf(function string) string {
	dir, last := path.Split(function)
	last, _, _ = strings.Cut(last, ".")
	if unescaped, err := url.PathUnescape(last); err == nil {
		last = unescaped
	}
	return dir + last
}
