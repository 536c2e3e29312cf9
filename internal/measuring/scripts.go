package measuring

import "io/fs"

// PeerScripts contains the Python programs that measure other systems. They are in the directories bench/peers and
// bench/recipes, which go:embed can only reach from package bench, so that package sets the variable.
var PeerScripts fs.FS
