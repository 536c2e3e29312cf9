package source

// Name returns the name of the file with the given number, or "" if the number is out of range.
func (d *Folder) Name(number int) string {
	if uint(number) >= uint(len(d.files)) {
		return ""
	}
	return d.files[number].Name
}
