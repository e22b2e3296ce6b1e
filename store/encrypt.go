package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	// encryptingFile holds the encrypted copy of a file until it replaces the original.
	encryptingFile  = "ENCRYPTING.tmp"
	copyBufferBytes = 1 << 20
)

// Encrypt encrypts the files of the closed database in dir with options.EncryptionKey. It replaces one file at a time, so it needs
// free space for the largest one. It takes no lock: the caller must keep others away.
//
// If Encrypt is interrupted, the database cannot be opened until a later call with the same key has succeeded. Files that are
// already encrypted are left unchanged.
func Encrypt(ctx context.Context, dir string, options Options) error {
	err := options.complete()
	if err == nil && options.EncryptionKey == nil {
		err = errors.New("encryption key: is required")
	}
	if err == nil {
		err = encryptFiles(ctx, &encryptedFS{cmp.Or(options.FS, vfs.Default), options.EncryptionKey}, dir)
	}
	if err != nil {
		return fmt.Errorf("encrypt store %s: %w", dir, err)
	}
	return nil
}

func encryptFiles(ctx context.Context, fsys *encryptedFS, dir string) error {
	// Unfinished imports would be removed by the next start, but they hold rows.
	for _, leftover := range []string{importDir, encryptingFile} {
		if err := fsys.RemoveAll(fsys.PathJoin(dir, leftover)); err != nil {
			return err
		}
	}
	names, err := fsys.List(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	slices.Sort(names)
	buffer := make([]byte, copyBufferBytes)
	for _, name := range names {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := encryptFile(fsys, fsys.PathJoin(dir, name), buffer); err != nil {
			return err
		}
	}
	return syncDir(fsys, dir)
}

// encryptFile atomically replaces a file with its encrypted copy, unless it needs none.
func encryptFile(fsys *encryptedFS, path string, buffer []byte) error {
	if info, err := fsys.FS.Stat(path); err != nil || info.IsDir() || info.Size() == 0 || fsys.isLedger(path) {
		return err
	}
	original, err := fsys.FS.Open(path, vfs.SequentialReadsOption)
	if err != nil {
		return err
	}
	closeOriginal := sync.OnceValue(original.Close)
	defer closeOriginal()
	if hasEncryptionMagic(original) {
		encrypted, err := openEncryptedFile(original, fsys.key)
		if err == nil && encrypted.badHeader {
			err = damaged("%s %s", fsys.PathBase(path), badHeaderText)
		}
		return err
	}
	temporary := fsys.PathJoin(fsys.PathDir(path), encryptingFile)
	encrypted, err := fsys.Create(temporary, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	// The wrapper hides the file's WriteTo method, which would bypass the buffer.
	if _, err = io.CopyBuffer(encrypted, struct{ io.Reader }{original}, buffer); err == nil {
		err = encrypted.Sync()
	}
	// Windows cannot replace a file that is open.
	if err := errors.Join(err, encrypted.Close(), closeOriginal()); err != nil {
		return errors.Join(err, fsys.Remove(temporary))
	}
	return fsys.Rename(temporary, path)
}
