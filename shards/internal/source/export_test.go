package source

const MinBuffer = minBuffer

var StoredAt = listingsPath

var Identity = identity

// UnlinkStores leaves Backends without object stores, as the tag nocloud does.
func UnlinkStores() { Backends.stores = func() map[string]*objectStore { return nil } }

// SetAddress sets the URL of a file on a web server.
func (f *File) SetAddress(url string) { f.address = url }
