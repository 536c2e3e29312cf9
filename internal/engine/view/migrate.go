package view

import (
	"regexp"
	"strings"
)

// This file lets the states of v0.12.0 be compared with a dataset of today.

// PropertiesWithAllSelections returns the properties as v0.12.0 stored them, with the selections of whole draws.
func (s *Set) PropertiesWithAllSelections() (all []string) {
	for _, property := range s.properties {
		all = append(all, strings.TrimSuffix(property, wholeDrawSuffix))
	}
	return all
}

// TrimWholeDrawSelections converts the order of a cursor that v0.12.0 has saved, by removing the selections of whole
// draws that s has too. It returns any other order unchanged.
func (s *Set) TrimWholeDrawSelections(order string) string {
	const sources = `(?:source \d+: )*`
	previous := "" // the last property that checkpoints store
	for _, property := range s.properties {
		text, isWholeDraw := strings.CutSuffix(property, wholeDrawSuffix)
		for strings.HasPrefix(text, "source ") { // the saved text may number the sources differently
			_, text, _ = strings.Cut(text, ": ")
		}
		if !isWholeDraw {
			previous = text
			continue
		}
		// A cursor separates the properties with semicolons, or lists them in JSON.
		pair := regexp.MustCompile(regexp.QuoteMeta(previous) + `(?:; |",")` + sources + regexp.QuoteMeta(text))
		order = pair.ReplaceAllLiteralString(order, previous)
	}
	return order
}

// WithRoundedShares calls describe while the mixtures in s have the weights of v0.13.0, which rounded a share of at
// least one row the same way in every epoch. It does nothing if ShareAcrossEpochs has corrected no such share. It must
// not run concurrently with any other use of s.
func (s *Set) WithRoundedShares(describe func()) {
	corrected := map[*Set][]int{}
	for _, node := range s.findNodes(func(node *Set) bool { return node.roundedWeights != nil }) {
		corrected[node] = node.weights
	}
	if len(corrected) == 0 {
		return
	}
	for node := range corrected {
		node.weights = node.roundedWeights
	}
	describe()
	for node, weights := range corrected {
		node.weights = weights
	}
}
