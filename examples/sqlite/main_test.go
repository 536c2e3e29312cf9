package main

import _ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"

func Example() {
	main()
	// Output:
	// step 0
	//   source 1: [2 3 3 1] "not very very good" false
	//   source 0: [4 0 0 0] "bad" false
	//   source 0: [1 0 0 0] "good" true
	// step 1
	//   source 0: [2 1 0] "not good" false
	//   source 0: [3 3 1] "very very good" true
	//   source 1: [2 4 0] "not bad" true
}
