package file

// HeldBack returns a Fence that calls wait between the check of a write and its effect.
func HeldBack(wait func()) Fence { return Fence{beforeRename: wait} }
