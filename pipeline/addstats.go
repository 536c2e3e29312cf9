package pipeline

import "github.com/shardfeed/shardfeed/loader"

// AddStats adds to [Pipeline.Stats] a loop that calls Read through a loader of its own. It is
// plumbing for trainer/loop, which must call the Read of a type that embeds the Pipeline.
func (p *Pipeline) AddStats(s loader.Stats) { p.loader.Add(s) }
