package console

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"net/http"
	"slices"
	"sync"
)

// asset is a file that pages refer to.
type asset struct {
	contentType string
	content     []byte
	// version is a hash of the content. Pages put it in the address, so that browsers can keep the file until it changes.
	version string
}

// assets maps the names under static/ to their content. All style sheets are served as one, from console.css to narrow.css.
var assets = sync.OnceValue(func() map[string]asset {
	join := func(contentType string, paths ...string) asset {
		a := asset{contentType: contentType}
		for _, p := range paths {
			content, err := files.ReadFile(p)
			if err != nil {
				panic(err) // the files are embedded
			}
			a.content = append(a.content, content...)
		}
		a.version = fmt.Sprintf("%.6x", sha256.Sum256(a.content))
		return a
	}
	const first, last = "static/console.css", "static/narrow.css"
	others, _ := fs.Glob(files, "static/*.css") // the pattern is valid
	others = slices.DeleteFunc(others, func(p string) bool { return p == first || p == last })
	sheets := slices.Concat([]string{first}, others, []string{last})
	return map[string]asset{
		"console.css": join("text/css; charset=utf-8", sheets...),
		"console.js":  join("text/javascript; charset=utf-8", "static/console.js"),
		"icon.svg":    join("image/svg+xml", "static/icon.svg"),
	}
})

func assetAddress(name string) string { return "static/" + name + "?v=" + assets()[name].version }

func serveStatic(w http.ResponseWriter, r *http.Request, name string) {
	a, exists := assets()[name]
	if !exists {
		http.NotFound(w, r)
		return
	}
	// During an upgrade, a page from one node may fetch its files from a node of another version.
	if r.URL.Query().Get("v") == a.version {
		w.Header().Set("Cache-Control", "public, max-age=31536000, immutable")
	}
	w.Header().Set("Content-Type", a.contentType)
	_, _ = w.Write(a.content) // an error means that the visitor has gone
}
