package console

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/cron"
)

const (
	// sessionLifetime is how long a sign-in lasts, unless its token expires or is revoked sooner.
	sessionLifetime = 12 * time.Hour
	// maxTokenBytes limits the token of a session, as the API limits a bearer token. It fits in maxSessionParts cookies.
	maxTokenBytes   = 16 << 10
	maxSessionParts = 6
	// sessionPurpose selects the key of sessions. Nodes of all versions must agree on it.
	sessionPurpose = "session"
	// These keep each cookie below the 4,096 bytes that browsers accept. One notice always fits, although JSON needs six bytes for
	// some characters.
	maxNotices     = 4
	maxNoticeRunes = 450
	maxCookieBytes = 4000

	// The script sets these cookies to the browser's time zone and to the theme that the user has chosen.
	zoneCookie  = "carillon_zone"
	themeCookie = "carillon_theme"
)

// cookies reads and writes the console's cookies. Its fields are their names.
type cookies struct {
	session, renewal                  longCookie
	formToken, notices, attemptPrefix string
}

func newCookies(clusterID string) cookies {
	hash := sha256.Sum256([]byte(clusterID))
	name := func(purpose string) string { return fmt.Sprintf("carillon_%s_%x", purpose, hash[:4]) }
	return cookies{
		session: longCookie(name("session")), renewal: longCookie(name("renewal")),
		formToken: name("form"), notices: name("notices"), attemptPrefix: name("oidc") + "_",
	}
}

// setCookie sets a cookie, or deletes it if value is empty. Without a Path attribute a browser uses the directory of the address that
// it requested, which is the console's under any prefix.
func setCookie(w http.ResponseWriter, r *http.Request, name, value string, lifetime time.Duration) {
	cookie := &http.Cookie{
		Name: name, Value: value, MaxAge: int(lifetime.Seconds()), HttpOnly: true, SameSite: http.SameSiteLaxMode,
		Secure: r.TLS != nil || r.Header.Get("X-Forwarded-Proto") == "https",
	}
	if value == "" {
		cookie.MaxAge = -1
	}
	http.SetCookie(w, cookie)
}

func cookieValue(r *http.Request, name string) string {
	cookie, err := r.Cookie(name)
	if err != nil {
		return ""
	}
	return cookie.Value
}

// cookiesWithPrefix returns the names of the cookies in r that start with prefix.
func cookiesWithPrefix(r *http.Request, prefix string) (names []string) {
	for _, cookie := range r.Cookies() {
		if strings.HasPrefix(cookie.Name, prefix) {
			names = append(names, cookie.Name)
		}
	}
	return names
}

// longCookie is the name of a value that may need several cookies, as an ID token with many groups does.
type longCookie string

func (c longCookie) part(i int) string {
	if i == 0 {
		return string(c)
	}
	return fmt.Sprintf("%s_%d", c, i)
}

// set stores a value, or deletes the cookies if that is empty.
func (c longCookie) set(w http.ResponseWriter, r *http.Request, value string, lifetime time.Duration) {
	for i := 0; i < maxSessionParts && (value != "" || cookieValue(r, c.part(i)) != ""); i++ {
		n := min(len(value), maxCookieBytes)
		setCookie(w, r, c.part(i), value[:n], lifetime)
		value = value[n:]
	}
}

func (c longCookie) get(r *http.Request) (value string) {
	for i := 0; i < maxSessionParts && len(value) == i*maxCookieBytes; i++ {
		value += cookieValue(r, c.part(i))
	}
	return value
}

// seal returns a secret and its expiry as the value of a cookie, encrypted and authenticated with a key that every node can derive.
func seal(clusterKey []byte, purpose, secret string, expires time.Time) string {
	plain := append(binary.BigEndian.AppendUint64(nil, uint64(expires.Unix())), secret...)
	return base64.RawURLEncoding.EncodeToString(cookieCipher(clusterKey, purpose).Seal(nil, nil, plain, nil))
}

// unseal returns the secret in a result of seal, or "" if the value is not valid for purpose at now.
func unseal(clusterKey []byte, purpose, value string, now time.Time) string {
	sealed, err := base64.RawURLEncoding.DecodeString(value)
	if err != nil || clusterKey == nil {
		return ""
	}
	plain, err := cookieCipher(clusterKey, purpose).Open(nil, nil, sealed, nil)
	if err != nil || len(plain) < 8 || now.Unix() >= int64(binary.BigEndian.Uint64(plain)) {
		return ""
	}
	return string(plain[8:])
}

// cookieCipher ignores errors because the size of the key is fixed and valid.
func cookieCipher(clusterKey []byte, purpose string) cipher.AEAD {
	key, _ := hkdf.Key(sha256.New, clusterKey, nil, "carillon console "+purpose, 32)
	block, _ := aes.NewCipher(key)
	aead, _ := cipher.NewGCMWithRandomNonce(block)
	return aead
}

// ensureFormToken returns the random value that the browser's forms must repeat, and sets its cookie if there is none. Another site
// cannot read it.
func (c cookies) ensureFormToken(w http.ResponseWriter, r *http.Request) string {
	token := cookieValue(r, c.formToken)
	if token == "" {
		token = rand.Text()
		setCookie(w, r, c.formToken, token, 0)
	}
	return token
}

func (c cookies) matchesFormToken(r *http.Request, submitted string) bool {
	return submitted != "" && subtle.ConstantTimeCompare([]byte(submitted), []byte(cookieValue(r, c.formToken))) == 1
}

// notice is a message about the action that led to a page.
type notice struct {
	Text      string `json:"t"`
	IsWarning bool   `json:"w,omitempty"`
}

// setNotices stores notices for the next page. It drops the last ones if they do not fit.
func (c cookies) setNotices(w http.ResponseWriter, r *http.Request, notices []notice) {
	for i := range notices {
		notices[i].Text = truncate(maxNoticeRunes, notices[i].Text)
	}
	for n := min(len(notices), maxNotices); n > 0; n-- {
		data, _ := json.Marshal(notices[:n]) // strings and booleans cannot fail
		if value := base64.RawURLEncoding.EncodeToString(data); len(value) <= maxCookieBytes {
			setCookie(w, r, c.notices, value, time.Minute)
			return
		}
	}
}

// takeNotices returns the stored notices and deletes them.
func (c cookies) takeNotices(w http.ResponseWriter, r *http.Request) (notices []notice) {
	value := cookieValue(r, c.notices)
	if value == "" {
		return nil
	}
	setCookie(w, r, c.notices, "", 0)
	if data, err := base64.RawURLEncoding.DecodeString(value); err != nil || json.Unmarshal(data, &notices) != nil {
		return nil
	}
	return notices
}

// viewerZone returns the browser's time zone, or UTC if that is unknown.
func viewerZone(r *http.Request) *cron.Zone {
	name, _ := url.PathUnescape(cookieValue(r, zoneCookie))
	if name != "" {
		if zone, err := cron.LoadZone(name); err == nil {
			return zone
		}
	}
	zone, _ := cron.LoadZone("UTC") // it is built in
	return zone
}
