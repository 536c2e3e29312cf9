#include "textflag.h"
#include "instructions.h"

// laneStarts holds the byte offsets of eight 16-bit lanes.
DATA laneStarts<>+0(SB)/8, $"\x00\x02\x04\x06\x08\x0a\x0c\x0e"
GLOBL laneStarts<>(SB), RODATA|NOPTR, $8

// factors holds the scale factors for hue and saturation.
DATA factors<>+0(SB)/4, $(42.5) // 255/6
DATA factors<>+4(SB)/4, $(255.0)
GLOBL factors<>(SB), RODATA|NOPTR, $8

// REPEAT broadcasts a constant to all lanes of vector.
#define REPEAT(number, vector) \
	MOVD $number, R2 \
	VDUP R2, vector

// DIVIDE sets quotient to a*factor/b, rounded down. The factor is a float. All products are exact
// in float32, and no quotient is close enough to a whole number to round up to it. 0/0 gives 0.
#define DIVIDE(a, factor, b, quotient) \
	VUXTL  a.H4, V12.S4                \
	VUXTL2 a.H8, V13.S4                \
	VUXTL  b.H4, V14.S4                \
	VUXTL2 b.H8, V15.S4                \
	UCVTF_4S(12, 12)                   \
	UCVTF_4S(13, 13)                   \
	UCVTF_4S(14, 14)                   \
	UCVTF_4S(15, 15)                   \
	FMUL_4S(factor, 12, 12)            \
	FMUL_4S(factor, 13, 13)            \
	FDIV_4S(14, 12, 12)                \
	FDIV_4S(15, 13, 13)                \
	FCVTZU_4S(12, 12)                  \
	FCVTZU_4S(13, 13)                  \
	VUZP1  V13.H8, V12.H8, quotient.H8

// CHOOSE sets channel to the largest (V4), middle (V5) or smallest (V6) value. V9 holds the offset of
// the channel's entry in sectorOrders, and is advanced to the next channel.
#define CHOOSE(channel) \
	VTBL V9.B8, [V18.B16, V19.B16], V12.B8            \
	VADD V20.B8, V12.B8, V12.B8                       \
	VTBL V12.B8, [V4.B16, V5.B16, V6.B16], channel.B8 \
	VADD V31.B8, V9.B8, V9.B8

// func ShiftHue(pix []byte, shift byte, shortHues, sectorOrders *[8]uint32)
//
// It mirrors toHSV and fromHSV for eight pixels at a time, with one 16-bit lane per pixel.
TEXT ·ShiftHue(SB), NOSPLIT, $0-48
	MOVD  pix_base+0(FP), R0
	MOVD  pix_len+8(FP), R1
	MOVD  shortHues+32(FP), R2
	VLD1  (R2), [V16.B16, V17.B16]
	MOVD  sectorOrders+40(FP), R2
	VLD1  (R2), [V18.B16, V19.B16]
	VSHL  $4, V18.B16, V18.B16           // each choice becomes the offset of a vector
	VSHL  $4, V19.B16, V19.B16
	MOVD  $laneStarts<>(SB), R2
	VLD1  (R2), [V20.B8]
	MOVBU shift+24(FP), R2
	VDUP  R2, V21.H8
	MOVD  $factors<>(SB), R2
	VLD2R (R2), [V22.S4, V23.S4]
	REPEAT(1, V24.H8)
	REPEAT(6, V25.H8)
	REPEAT(7, V26.H8)
	REPEAT(255, V27.H8)
	REPEAT(85, V28.H8)
	REPEAT(772, V29.H8)                  // 6/255 with 15 fractional bits, rounded up
	REPEAT(((1<<46)/(255*255)), V30.S4)
	VMOVI $1, V31.B16

pixels:
	VLD4  (R0), [V0.B8, V1.B8, V2.B8, V3.B8]
	VUXTL V0.B8, V0.H8                       // r
	VUXTL V1.B8, V1.H8                       // g
	VUXTL V2.B8, V2.H8                       // b
	VUMAX V0.H8, V1.H8, V4.H8
	VUMAX V2.H8, V4.H8, V4.H8                // v
	VUMIN V0.H8, V1.H8, V5.H8
	VUMIN V2.H8, V5.H8, V5.H8
	VSUB  V5.H8, V4.H8, V5.H8                // chroma
	VADD  V5.H8, V5.H8, V10.H8               // 2*chroma

	VSHL  $2, V5.H8, V6.H8
	VADD  V0.H8, V6.H8, V6.H8
	VSUB  V1.H8, V6.H8, V6.H8    // the angle if b is the largest
	VADD  V2.H8, V10.H8, V7.H8
	VSUB  V0.H8, V7.H8, V7.H8    // the angle if g is the largest
	VCMEQ V4.H8, V1.H8, V8.H8
	VBIT  V8.B16, V7.B16, V6.B16
	VSUB  V2.H8, V1.H8, V7.H8    // the angle if r is the largest
	VCMEQ V4.H8, V0.H8, V8.H8
	VBIT  V8.B16, V7.B16, V6.B16
	MUL_8H(25, 5, 7)
	VADD  V6.H8, V7.H8, V7.H8
	VUMIN V7.H8, V6.H8, V6.H8    // the angle, plus a full turn if it was negative

	DIVIDE(V6, 22, V5, V7) // h
	DIVIDE(V5, 23, V4, V8) // s

	// The exact h is an integer if 85*angle equals 2*chroma*h. The difference is small, so comparing the low
	// 16 bits is enough.
	MUL_8H(28, 6, 6)
	MUL_8H(10, 7, 10)
	VCMEQ  V10.H8, V6.H8, V6.H8
	VUSHR  $3, V7.H8, V9.H8
	VTBL   V9.B16, [V16.B16, V17.B16], V9.B16 // the byte of shortHues
	VAND   V26.B16, V7.B16, V10.B16
	USHL_8H(10, 24, 10)                       // the bit in it
	VAND   V6.B16, V10.B16, V10.B16
	VCMTST V10.H8, V9.H8, V9.H8               // -1 if Pillow's h is one below the exact value
	VADD   V9.H8, V7.H8, V7.H8
	VADD   V21.H8, V7.H8, V7.H8
	VAND   V27.B16, V7.B16, V7.B16            // the new h

	SQDMULH_8H(29, 7, 9) // sector
	VORR V24.B16, V9.B16, V10.B16
	MUL_8H(27, 10, 10)
	MUL_8H(25, 7, 7)
	UABD_8H(10, 7, 7)    // distance

	MUL_8H(4, 8, 8)           // v*s
	UMULL_4S(7, 8, 12)
	UMULL2_4S(7, 8, 13)
	SQDMULH_4S(30, 12, 12)    // divided by 255*255, with 15 fractional bits
	SQDMULH_4S(30, 13, 13)
	RSHRN_4H(15, 12, 5)
	RSHRN2_8H(15, 13, 5)
	VSUB V5.H8, V4.H8, V5.H8  // middle
	URSRA_8H(8, 8, 8)
	URSHR_8H(8, 8, 8)         // v*s/255, rounded
	VSUB V8.H8, V4.H8, V6.H8  // smallest

	XTN_8B(9, 9)
	VSHL   $2, V9.B8, V9.B8
	CHOOSE(V0)
	CHOOSE(V1)
	CHOOSE(V2)
	VST4.P [V0.B8, V1.B8, V2.B8, V3.B8], 32(R0)
	SUBS   $32, R1
	BGT    pixels
	RET
