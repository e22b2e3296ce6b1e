package console

import (
	"bytes"
	"embed"
	"fmt"
	"html/template"
	"io/fs"
	"net/http"
	"path"
	"strconv"
	"strings"
	"sync"
)

//go:embed templates static
var files embed.FS

// refreshHeader marks the script's background requests, which must leave notices for the visitor's own.
const refreshHeader = "Carillon-Refresh"

// templates maps the name of each page's template to a set that also has the layout and the shared parts. They are parsed on first
// use, so that commands and nodes without visitors do not pay for it.
var templates = sync.OnceValue(func() map[string]*template.Template {
	shared := template.Must(template.New("").Funcs(templateFuncs).ParseFS(files, "templates/layout.html", "templates/parts*.html"))
	paths, _ := fs.Glob(files, "templates/*.html") // the pattern is valid
	sets := map[string]*template.Template{}
	for _, p := range paths {
		if name := strings.TrimSuffix(path.Base(p), ".html"); name != "layout" && !strings.HasPrefix(name, "parts") {
			sets[name] = template.Must(template.Must(shared.Clone()).ParseFS(files, p))
		}
	}
	return sets
})

// render responds with a page. The template must define "main".
func (r *request) render(name, title string, data any) error {
	return r.renderStatus(http.StatusOK, name, title, data)
}

// renderStatus is render with another status, such as that of a form with errors.
func (r *request) renderStatus(status int, name, title string, data any) error {
	v := r.newView(title, data)
	if r.in.Header.Get(refreshHeader) == "" {
		v.Notices = append(r.console.cookies.takeNotices(r.w, r.in), r.staleNotices()...)
	}
	return r.execute(status, name, "layout", v)
}

// renderFragment responds with one block of a page's template, without the layout.
func (r *request) renderFragment(name, block string, data any) error {
	return r.execute(http.StatusOK, name, block, r.newView("", data))
}

// execute renders to memory first, so that a failure can still become an error page.
func (r *request) execute(status int, name, block string, v view) error {
	set := templates()[name]
	if set == nil {
		return fmt.Errorf("there is no template %q", name)
	}
	var page bytes.Buffer
	if err := set.ExecuteTemplate(&page, block, v); err != nil {
		return fmt.Errorf("render %s: %w", name, err)
	}
	r.w.Header().Set("Content-Type", "text/html; charset=utf-8")
	r.w.Header().Set("Content-Length", strconv.Itoa(page.Len()))
	r.w.WriteHeader(status)
	_, _ = r.w.Write(page.Bytes()) // an error means that the visitor has gone
	return nil
}
