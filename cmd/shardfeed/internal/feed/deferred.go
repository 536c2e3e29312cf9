package feed

// Deferred describes images whose operations Python has recorded.
type Deferred struct{}

// deferredState is what a recipeServer keeps from one Compute to the next.
type deferredState struct{}

func (s *recipeServer) compute(*Deferred) ([][]byte, error) {
	_ = s.deferred
	return nil, errUnknownCall
}
