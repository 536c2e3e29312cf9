package pipeline

import "fmt"

// follow makes the cache follow the plan. A cache that is too small for the first steps is an
// error if all rows are shuffled. A selection or a sequential pass, such as a test set, goes on
// without looking ahead.
func (p *Pipeline) follow() error {
	p.warnOfOrder()
	err := p.reader.Follow(p.plan.Epoch)
	if err == nil || p.cfg.Select == nil && p.cfg.Order != "sequential" {
		return err
	}
	p.cfg.Warn(fmt.Sprintf("reading will be slow: %v", err))
	return nil
}
