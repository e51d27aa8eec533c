package option

import "context"

// MaxLook is how many names a Look takes at most. So a look costs the server only as much as a few
// attempts, and fits into one transaction of etcd.
const MaxLook = 100

// Look asks the server about several names in one request, and returns those that it has not seen
// held, even after an error. answered is false if it has failed, or has sent no request. It takes
// no lock, and may overwrite names.
type Look func(ctx context.Context, names []string) (left []string, answered bool, err error)

// looks only grows while packages are initialized.
var looks []func(locker any) Look

// RegisterLook says how to get the Look, if any, of a Locker of the type L. A backend calls it in
// init. A method would not do, because a wrapper that embeds the Locker would inherit it.
func RegisterLook[L any](of func(*L) Look) {
	looks = append(looks, func(locker any) Look {
		if l, ok := locker.(*L); ok {
			return of(l)
		}
		return nil
	})
}

// LookOf returns the Look of locker, or nil. A wrapper has none, because it may change the names or
// the ctx, and must see each call.
func LookOf(locker any) Look {
	for _, of := range looks {
		if look := of(locker); look != nil {
			return look
		}
	}
	return nil
}
