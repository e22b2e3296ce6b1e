package console

import "testing"

func TestCommonExpressionsAreDescribed(t *testing.T) {
	for expression, want := range map[string]string{
		"30 2 * * MON-FRI":    "at 02:30 on weekdays",
		"@daily":              "at 00:00 every day",
		"@hourly":             "every hour at minute 0",
		"@weekly":             "at 00:00 on Sundays",
		"@yearly":             "at 00:00 on the 1st of January",
		"* * * * *":           "every minute",
		"*/10 * * * * *":      "every 10 seconds",
		"15 30 2 * * *":       "at 02:30:15 every day",
		"*/15 9-17 * * 1-5":   "every 15 minutes from 09:00 to 17:45 on weekdays",
		"*/5 3 * * *":         "every 5 minutes from 03:00 to 03:55",
		"5,35 * * * *":        "every hour at minutes 5 and 35",
		"*/25 * * * *":        "every hour at minutes 0, 25 and 50",
		"15 */2 * * *":        "every 2 hours from 00:15 to 22:15",
		"0 */5 * * *":         "at 00:00, 05:00, 10:00, 15:00 and 20:00 every day",
		"0 22-1 * * *":        "at 00:00, 01:00, 22:00 and 23:00 every day",
		"0 1/12,2/24 * * *":   "at 01:00, 02:00 and 13:00 every day",
		"0 9 * * 6,7":         "at 09:00 on Saturdays and Sundays",
		"0 9 * * FRI-MON":     "at 09:00 on Mondays, Fridays, Saturdays and Sundays",
		"0 9 * * */2":         "at 09:00 on Tuesdays, Thursdays, Saturdays and Sundays",
		"0 9 * * TUE-THU":     "at 09:00 on Tuesdays to Thursdays",
		"0 9 * JUN-AUG *":     "at 09:00 every day in June to August",
		"0 9 1 */3 *":         "at 09:00 on the 1st of January, April, July and October",
		"0 9 */10 * *":        "at 09:00 on the 1st, the 11th, the 21st and the 31st of every month",
		"0 9 2-13,L * *":      "at 09:00 on the 2nd to the 13th and the last day of every month",
		"0 9 15W,LW * *":      "at 09:00 on the weekday nearest to the 15th and the last weekday of every month",
		"0 9 * * MON#2,FRIL":  "at 09:00 on the second Monday and the last Friday of every month",
		"0 9 13 * FRI":        "at 09:00 on the 13th of every month and also on Fridays",
		"0 9 13 MAY FRI":      "at 09:00 on the 13th of May and also on Fridays in May",
		"0 0 9 1 1 * 2030":    "at 09:00 on the 1st of January in 2030",
		"*/7 * * * *":         "", // the last step of each hour is 4 minutes
		"*/15 9,17 * * *":     "",
		"0 22-6 * * *":        "",
		"*/10 * 9 * * *":      "",
		"0 9 L-2 * *":         "",
		"0 9 */2 * *":         "",
		"0 9 * * MON,FRI#1":   "",
		"0 9 1 * FRI#1":       "",
		"0 0 9 1 1 * 2030/10": "",
		"not cron":            "",
	} {
		if got, ok := describeCron(expression); got != want || ok != (want != "") {
			t.Errorf("Describe(%q) = %q, %v; want %q", expression, got, ok, want)
		}
	}
}
