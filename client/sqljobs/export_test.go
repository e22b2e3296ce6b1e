package sqljobs

// CheckJob lets a test check jobs that it has as messages.
var CheckJob = checkJob
