package pipeline

// DropsLast reports whether Config.DropLast is set. [Pipeline.Steps] is then the same on all ranks.
// It is plumbing.
func (p *Pipeline) DropsLast() bool { return p.cfg.DropLast }
