package traits

// Delivery is the record that a pipeline has counted a batch as consumed. A stage that prefetches batches,
// such as a Feeder, cancels the deliveries that never reach the training loop.
type Delivery struct{ Undo func() }

// Cancel removes the batch, and all later ones, from the pipeline's counts. It does nothing if d is nil.
func (d *Delivery) Cancel() {
	if d != nil {
		d.Undo()
	}
}
