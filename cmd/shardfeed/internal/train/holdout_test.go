package train

import "testing"

func TestHoldoutSizeIsRoundedUpExactly(t *testing.T) {
	for n := range 1000 {
		if got, want := holdoutSize(n, defaultHoldout), (n+9)/10; got != want { // stored checkpoints depend on this
			t.Fatalf("the default holds out %d of %d rows, want %d", got, n, want)
		}
		if got, want := holdoutSize(n, 0.07), (7*n+99)/100; got != want {
			t.Fatalf("0.07 holds out %d of %d rows, want %d", got, n, want)
		}
	}
}
