package main

import _ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"

func Example() {
	main()
	// Output:
	// epoch 0 step 0 [ant fox]
	// epoch 0 step 1 [eel bee]
	// epoch 1 step 0 [hen fox]
	// epoch 1 step 1 [gnu cat]
}
