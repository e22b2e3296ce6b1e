// Package console serves the web console. Package node mounts it in front of the API.
//
// The console is a client of the public API. It calls the API's handler in process with the visitor's credentials, so it can
// neither show nor do anything that the API would refuse. Between requests it keeps only the latest renewals of sessions.
// It is safe for concurrent use.
//
// All pages are in one directory, /console/NAME, and take their arguments from the query string. Links are therefore relative
// without further work, which lets the console run under any path prefix.
//
// A page is a function of a *request that is listed in routes.go. It reaches the API through call, or through callRedacted if it
// shows no payload or error text from a response that can have them. It ends with r.render, which executes templates/NAME.html
// inside templates/layout.html. An action is the same kind of function for POST, and ends with r.done or r.confirm. An error that
// either returns becomes an error page. Templates receive a view, whose Data field is the page's own value, and share the parts
// that are defined in templates/parts*.html.
//
// Links and forms work without static/console.js. The script adds these behaviors to elements with the attributes:
//
//	data-live          The element, which needs an id, is refreshed every few seconds. A page with one shows a pause button.
//	data-withheld      In a refreshed element, a placeholder that gives way to the earlier element with its id; see caller.
//	data-preview=NAME  While the user edits the enclosing form, it is posted to NAME, which replies with r.renderFragment.
//	data-submit        A control submits its form when it changes.
//
// The package is not stable: any release may change it.
package console
