package pipeline

// Stamp returns a text that changes if one of the local files is written or replaced: see
// shards.Origin.Stamp. Unlike Version, it looks at each file again. It is plumbing.
func (p *Pipeline) Stamp() (string, error) {
	all := ""
	for _, table := range p.set.Tables() {
		stamp, err := table.Origin().Stamp()
		if err != nil {
			return "", err
		}
		all += stamp
	}
	return all, nil
}
