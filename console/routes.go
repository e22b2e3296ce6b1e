package console

// route holds the handlers of one name under Path.
type route struct {
	// page serves GET and must not change anything but cookies. action serves POST. Either may be nil.
	page, action func(*request) error
	// section is the name of the menu entry that the page belongs to, if that is not its own name.
	section string
	// isPublic marks the routes that work without signing in.
	isPublic bool
	// allowsStale marks the pages that an isolated node builds from its own replicas. Editors and downloads must not be among them.
	allowsStale bool
}

var routes map[string]route

// The table is filled here because its handlers refer to it.
func init() {
	routes = map[string]route{
		"":         {page: overviewPage},
		"sign-in":  {page: signInPage, action: signIn, isPublic: true},
		"sign-out": {action: signOut, isPublic: true},

		"oidc-start":    {page: oidcPage(startOIDC), isPublic: true},
		"oidc-callback": {page: oidcPage(finishOIDC), isPublic: true},

		"jobs":        {page: jobsPage, allowsStale: true},
		"recurring":   {page: jobsPage, allowsStale: true},
		"job-edit":    {page: jobEditPage, action: saveJob, section: "jobs"},
		"job-preview": {action: previewJobSchedule},
		"executions":  {page: executionsPage, allowsStale: true},
		"upcoming":    {page: upcomingPage},
		"search":      {page: searchPage, allowsStale: true},

		"tasks": {page: tasksPage},
		"task":  {page: taskPage, section: "tasks"},

		"executions-retry":  {action: retryExecutions, section: "executions"},
		"executions-cancel": {action: cancelExecutions, section: "executions"},

		"job":                 {page: jobPage, section: "jobs", allowsStale: true},
		"job-run":             {action: runJobNow, section: "jobs"},
		"job-pause":           {action: pauseJob, section: "jobs"},
		"job-resume":          {page: resumeJobPage, action: resumeJob, section: "jobs"},
		"job-delete":          {action: deleteJob, section: "jobs"},
		"job-backfill":        {page: backfillPage, action: startBackfill, section: "jobs"},
		"job-backfill-cancel": {action: cancelBackfill, section: "jobs"},
		"execution":           {page: executionPage, section: "executions", allowsStale: true},
		"execution-retry":     {action: retryExecution, section: "executions"},
		"execution-cancel":    {action: cancelExecution, section: "executions"},
		"execution-requeue":   {action: requeueExecution, section: "executions"},
		"execution-signal":    {action: signalExecution, section: "executions"},
		"journal-download":    {page: downloadJournalValue},
		"step-items":          {page: stepItemsPage, section: "executions", allowsStale: true},
		"download":            {page: downloadValue},

		"queues":        {page: queuesPage},
		"queue":         {page: queuePage, section: "queues"},
		"queue-pause":   {action: pauseQueue, section: "queues"},
		"queue-resume":  {action: resumeQueue, section: "queues"},
		"queue-limits":  {page: queueLimitsPage, action: saveQueueLimits, section: "queues"},
		"queue-retry":   {page: queueRetryPage, action: saveQueueRetry, section: "queues"},
		"sequence":      {page: sequencePage, section: "queues"},
		"workers":       {page: workersPage},
		"tenants":       {page: tenantsPage},
		"tenant":        {page: tenantPage, section: "tenants"},
		"tenant-pause":  {action: pauseTenant, section: "tenants"},
		"tenant-resume": {action: resumeTenant, section: "tenants"},
		"tenant-limits": {page: tenantLimitsPage, action: saveTenantLimits, section: "tenants"},

		"pause-rules":       {page: pauseRulesPage},
		"pause-rule-create": {page: pauseRuleCreatePage, action: createPauseRule, section: "pause-rules"},
		"pause-rule-delete": {action: deletePauseRule, section: "pause-rules"},

		"dead-letters":         {page: deadLettersPage},
		"dead-letter-group":    {page: deadLetterGroupPage, section: "dead-letters"},
		"dead-letters-requeue": {action: requeueDeadLetters, section: "dead-letters"},
		"dead-letters-purge":   {action: purgeDeadLetters, section: "dead-letters"},

		"cluster":      {page: clusterPage},
		"tokens":       {page: tokensPage},
		"token-create": {page: tokenCreatePage, action: createToken, section: "tokens"},
		"token-revoke": {action: revokeToken, section: "tokens"},
		"audit":        {page: auditPage},
	}
}
