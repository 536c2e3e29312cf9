#include "textflag.h"

// The luma weights. The green weight is halved so that it fits in an int16.
DATA luma<>+0(SB)/2, $19595 // red
DATA luma<>+2(SB)/2, $7471  // blue
DATA luma<>+4(SB)/4, $19235 // green, and 0 for alpha
DATA luma<>+8(SB)/4, $0x8000
DATA luma<>+12(SB)/4, $0x00ff00ff
GLOBL luma<>(SB), RODATA|NOPTR, $16

// func grayPixelsAVX2(dst, src []byte)
TEXT ·grayPixelsAVX2(SB), NOSPLIT, $0-48
	MOVQ         dst_base+0(FP), DI
	MOVQ         dst_len+8(FP), CX
	MOVQ         src_base+24(FP), SI
	VPBROADCASTD luma<>+0(SB), Y2
	VPBROADCASTD luma<>+4(SB), Y3
	VPBROADCASTD luma<>+8(SB), Y4
	VPBROADCASTD luma<>+12(SB), Y5

pixels:
	VMOVDQU  (SI), Y0
	VPSRLW   $8, Y0, Y1
	VPAND    Y5, Y0, Y0
	VPMADDWD Y2, Y0, Y0
	VPMADDWD Y3, Y1, Y1
	VPADDD   Y4, Y0, Y0
	VPADDD   Y1, Y1, Y1
	VPADDD   Y1, Y0, Y0
	VPSRLD   $16, Y0, Y0
	VMOVDQU  Y0, (DI)
	ADDQ     $32, SI
	ADDQ     $32, DI
	SUBQ     $32, CX
	JGT      pixels
	VZEROUPPER
	RET
