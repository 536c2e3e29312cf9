package bench

import (
	"cmp"
	"slices"
	"strings"
)

// An origin is a machine and a commit, with the names of the figures that were measured there.
type origin struct {
	hardware, commit string
	figures          []string
}

// originList returns a Markdown list with one entry for each machine, which says what was measured at each commit. If
// all figures have the same origin, it returns one sentence.
func (m *publishedResults) originList(overview origin) string {
	origins := []*origin{&overview}
	for _, r := range m.Recipes {
		hardware := cmp.Or(r.Hardware, m.Hardware)
		i := slices.IndexFunc(origins, func(o *origin) bool { return o.hardware == hardware && o.commit == r.Commit })
		if i < 0 {
			i = len(origins)
			origins = append(origins, &origin{hardware: hardware, commit: r.Commit})
		}
		origins[i].figures = append(origins[i].figures, "`"+r.Name+"`")
	}
	if len(origins) == 1 {
		return "All figures are from commit " + overview.commit + ", on a virtual machine with " + overview.hardware + ".\n"
	}
	largest := slices.MaxFunc(origins, func(a, b *origin) int { return cmp.Compare(len(a.figures), len(b.figures)) })
	largest.figures = []string{"all other figures"}

	var machines []string
	commits := map[string]string{}
	for _, o := range origins {
		if !slices.Contains(machines, o.hardware) {
			machines = append(machines, o.hardware)
		}
		commits[o.hardware] += "  - Commit " + o.commit + ": " + joinWithAnd(o.figures) + ".\n"
	}
	list := ""
	for _, hardware := range machines {
		list += "- A virtual machine with " + hardware + ":\n" + commits[hardware]
	}
	return list
}

// joinWithAnd joins items as in "a, b and c".
func joinWithAnd(items []string) string {
	last := len(items) - 1
	if last == 0 {
		return items[0]
	}
	return strings.Join(items[:last], ", ") + " and " + items[last]
}
