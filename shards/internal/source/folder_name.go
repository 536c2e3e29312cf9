package source

// Name returns the name of a file, or "" if there is none with this number.
func (d *Folder) Name(number int) string {
	if uint(number) >= uint(len(d.files)) {
		return ""
	}
	return d.files[number].Name
}
