package bench

import "testing"

// mustFormatMedian formats a system's median with its unit, and fails the test if the system was not measured.
func (m *publishedResults) mustFormatMedian(t *testing.T, recipe, figure, system string) string {
	t.Helper()
	text := m.metric(recipe, figure).formatMedian(system)
	if text == "" {
		t.Fatalf("results.json lacks the figure %q of %s for %s", figure, system, recipe)
	}
	return text
}

// sharedMemoryTable returns a Markdown table of the memory that a list of annotations needs with and without
// shardfeed.shared.
func (m *publishedResults) sharedMemoryTable(t *testing.T) string {
	return tableHeader("Loader", "Added memory") +
		tableRow("shardfeed, with `shared`", m.mustFormatMedian(t, "annotations", "", "shardfeed")) +
		tableRow("PyTorch, with a plain list", m.mustFormatMedian(t, "annotations", "", "DataLoader"))
}

// restartTable returns a Markdown table of how long training pauses after a worker is killed.
func (m *publishedResults) restartTable(t *testing.T) string {
	row := func(workers, system string) string {
		return tableRow(workers,
			m.mustFormatMedian(t, "restart", "median pause", system),
			m.mustFormatMedian(t, "restart", "longest pause", system))
	}
	return tableHeader("`num_workers`", "Median pause", "Longest pause") +
		row("2", "shardfeed") + row("`\"auto\"`", `shardfeed with "auto"`)
}
