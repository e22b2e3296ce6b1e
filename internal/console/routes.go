package console

// route holds the handlers of one name under Path.
type route struct {
	// page serves GET and must not change anything. action serves POST. Either may be nil.
	page, action func(*request) error
	// section is the name of the menu entry that the page belongs to, if that is not its own name.
	section string
	// isPublic marks the routes that work without signing in.
	isPublic bool
}

var routes map[string]route

// The table is filled here because its handlers refer to it.
func init() {
	routes = map[string]route{
		"":         {page: overviewPage},
		"sign-in":  {page: signInPage, action: signIn, isPublic: true},
		"sign-out": {action: signOut, isPublic: true},

		"jobs":        {page: jobsPage},
		"job-edit":    {page: jobEditPage, action: saveJob, section: "jobs"},
		"job-preview": {action: previewJobSchedule},
		"executions":  {page: executionsPage},
		"search":      {page: searchPage},
	}
}
