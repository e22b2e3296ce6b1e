package console

func overviewPage(r *request) error { return r.render("overview", "Overview", nil) }
