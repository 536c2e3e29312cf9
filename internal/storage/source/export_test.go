package source

const MinBuffer = minBuffer

var ListingsPath = listingsPath

var Identity = identity

// DisableObjectStores removes all object stores from Backends, to simulate a build with the nocloud tag.
func DisableObjectStores() { Backends.stores = func() map[string]*objectStore { return nil } }

// SetAddress sets the URL of a file on a web server.
func (f *File) SetAddress(url string) { f.address = url }
