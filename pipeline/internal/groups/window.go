package groups

// Window returns the range of documents that a group was made from: those from first to end-1. It
// reads nothing.
func (p *Plan) Window(group int) (first, end int) {
	w := p.windows[p.windowOf(group)]
	return w.first, w.end
}
