package console

import (
	"cmp"
	"errors"
	"net/url"
	"strings"

	"github.com/carillon-scheduler/carillon/internal/base/httpserver"
)

// PublicURL is the address at which browsers reach the console. The zero value means that it is unknown.
type PublicURL struct {
	// Host and Origin are spelled as in a browser's headers.
	Host, Origin string
	directory    string
}

// ParsePublicURL reads the address of the console's first page, which may be empty. The path defaults to Path.
func ParsePublicURL(address string) (PublicURL, error) {
	if address == "" {
		return PublicURL{}, nil
	}
	u, err := url.Parse(address)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || httpserver.CheckHost(u.Hostname()) != nil || u.User != nil ||
		strings.ContainsAny(address, "?#") {
		return PublicURL{}, errors.New("must be an http or https URL without credentials or a query, such as https://jobs.example.com/console/")
	}
	defaultPort := map[string]string{"http": ":80", "https": ":443"}[u.Scheme]
	host := strings.TrimSuffix(strings.ToLower(u.Host), defaultPort)
	directory := cmp.Or(strings.TrimRight(u.EscapedPath(), "/"), strings.TrimRight(Path, "/")) + "/"
	return PublicURL{Host: host, Origin: u.Scheme + "://" + host, directory: directory}, nil
}

// page returns the absolute form of a relative address.
func (u PublicURL) page(address string) string { return u.Origin + u.directory + address }
