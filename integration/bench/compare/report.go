package main

import (
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"unicode/utf8"
)

// markBelow is the ratio below which a figure is marked as worse.
const markBelow = 0.9

// printReport writes the table, the notices and each row's sizes, as Markdown. It leaves out rows that did not start.
func printReport(out io.Writer, servers [2]server, trials []*trial) {
	table := [][]string{{"row", "figure", servers[release].name, servers[checkout].name, "ratio", ""}}
	var notices, commands []string
	for _, t := range trials {
		notices = append(notices, t.notices(servers)...)
		if len(t.results[release])+len(t.results[checkout]) > 0 {
			table = append(table, t.lines()...)
			commands = append(commands, fmt.Sprintf("%s: `%s`", t.name, commandLine(t.config)))
		}
	}
	if len(commands) > 0 {
		printTable(out, table)
		fmt.Fprintf(out, "\nFigures are medians. A ratio below 1 means that the checkout is worse, and those below %v are marked.\n", markBelow)
	}
	printList(out, "Notices", notices)
	printList(out, "Sizes", commands)
}

// lines returns the cells of one line for each figure.
func (t *trial) lines() (lines [][]string) {
	for _, f := range t.figures() {
		before, after := f.median(t.results[release]), f.median(t.results[checkout])
		// The mark is decided by the ratio as it is printed.
		ratio := math.Round(100*f.ratio(before, after)) / 100
		text, mark := fmt.Sprintf("%.2f", ratio), ""
		if math.IsNaN(ratio) || math.IsInf(ratio, 0) {
			text = "n/a"
		}
		if ratio < markBelow {
			mark = "WORSE"
		}
		lines = append(lines, []string{t.name, f.name, formatNumber(before), formatNumber(after), text, mark})
	}
	return lines
}

// printTable aligns the columns, so that the table is also readable in a terminal. The first line is the header.
func printTable(out io.Writer, table [][]string) {
	const textColumns = 2 // the others are aligned to the right
	widths := slices.Repeat([]int{len("---")}, len(table[0]))
	for _, line := range table {
		for i, cell := range line {
			widths[i] = max(widths[i], utf8.RuneCountInString(cell))
		}
	}
	var rule []string
	for _, width := range widths {
		rule = append(rule, strings.Repeat("-", width))
	}
	for _, line := range slices.Insert(table, 1, rule) {
		for i, cell := range line {
			if i < textColumns {
				fmt.Fprintf(out, "| %-*s ", widths[i], cell)
			} else {
				fmt.Fprintf(out, "| %*s ", widths[i], cell)
			}
		}
		fmt.Fprintln(out, "|")
	}
}

func printList(out io.Writer, heading string, items []string) {
	if len(items) > 0 {
		fmt.Fprintf(out, "\n%s:\n- %s\n", heading, strings.Join(items, "\n- "))
	}
}
